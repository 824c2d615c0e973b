/* The PROXY header. More bytes never change a verdict, one is reached within the limit, and the
 * addresses survive being written in either version. */
#include "test/fuzz/fuzz.h"

#include "proxy/wire/proxy_header.h"

struct reading {
    enum proxy_header_verdict verdict;
    size_t used;
    struct addr from, to;
};

static struct reading parse(struct str text)
{
    struct reading r = {0};

    r.verdict = proxy_header_parse((const uint8_t *)text.p, text.n, &r.used, &r.from, &r.to);
    return r;
}

static void check_whole(struct str header, const struct reading *want)
{
    const struct reading r = parse(header);

    CHECK(r.verdict == PROXY_HEADER_WHOLE && r.used == header.n);
    CHECK(addr_eq(&r.from, &want->from) && addr_eq(&r.to, &want->to));
    CHECK_INT(parse(str_sub(header, 0, header.n - 1)).verdict, PROXY_HEADER_MORE);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = {(const char *)data, size};
    const struct reading all = parse(text), half = parse((struct str){text.p, size / 2});
    char written[PROXY_HEADER_MAX];

    CHECK(half.verdict == PROXY_HEADER_MORE || half.verdict == all.verdict);
    CHECK(all.verdict != PROXY_HEADER_MORE || size < PROXY_HEADER_MAX);
    if (proxy_header_has_tls(data, all.verdict == PROXY_HEADER_WHOLE ? all.used : size))
        CHECK(all.verdict != PROXY_HEADER_WHOLE || all.from.family);
    if (all.verdict != PROXY_HEADER_WHOLE) {
        CHECK(!all.from.family && !all.to.family);
        return 0;
    }
    CHECK(all.used <= MIN(size, PROXY_HEADER_MAX));
    check_whole(str_sub(text, 0, all.used), &all);
    if (all.from.family == all.to.family) {
        check_whole(proxy_header_text(&all.from, &all.to, written), &all);
        check_whole(proxy_header_binary(&all.from, &all.to, written), &all);
    }
    return 0;
}
