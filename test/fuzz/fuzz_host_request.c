/* The agent's request to root. Only two numbers within their bounds are accepted. */
#include "test/fuzz/fuzz.h"

#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/host_setup.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = {(const char *)data, size};
    struct host_request r = {0};
    struct str copy;
    char *end;

    if (!host_request_parse(text, &r)) {
        CHECK(!r.wants_drop_in && r.conntrack_limit == 0);
        return 0;
    }
    copy = str_copy(text);
    CHECK_INT(strspn(str_cstr(copy), "0123456789 \t\r\n"), size);
    CHECK_INT(strtoull(str_cstr(copy), &end, 10), r.wants_drop_in);
    CHECK_INT(strtoull(end, &end, 10), r.conntrack_limit);
    CHECK_INT(str_trim(str_from(end)).n, 0);
    CHECK(r.conntrack_limit <= CONNTRACK_LIMIT_MAX);
    str_free(copy);
    return 0;
}
