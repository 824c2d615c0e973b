/* Lines with a path, a host, a method and header fields: the search for tokens and the variants of
 * each value stay within the request, and a request with a token that is not valid never passes. */
#include <stdlib.h>

#include "proxy/auth/authenticate.h"
#include "proxy/auth/path.h"
#include "proxy/auth/variants.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static enum token_status reject(void *count, const struct token_rule *rule, struct str text,
                                struct verified_token **out)
{
    (void)rule;
    (void)out;
    if (text.n == 0)
        abort();
    ++*(size_t *)count;
    return TOKEN_BAD_SIGNATURE;
}

static void check_tokens(struct http_head *h)
{
    static struct token_header header = {STR_INIT("a"), STR_INIT("b ")};
    static struct str name = STR_INIT("t");
    const struct token_rule rule = {.headers = &header,
                                    .header_count = 1,
                                    .params = &name,
                                    .param_count = 1,
                                    .cookies = &name,
                                    .cookie_count = 1};
    size_t rejected = 0;
    const struct authenticator a = {&rule, 1, 0, reject, &rejected};
    struct authentication result;
    const enum token_status status = authenticate(&a, h, &result);

    /* The tokens of a preflight request are not verified, but count against the limit. */
    if (rejected > 0 ? status == TOKEN_VALID : status != TOKEN_VALID && status != TOKEN_TOO_MANY)
        abort();
    if (status == TOKEN_VALID)
        authentication_apply(&result, h);
    authentication_done(&result);
}

static void check_variants(const struct stream_info *s, enum attribute id, struct str value)
{
    const struct attribute_ref a = {.id = id};

    for (const struct variant *r = variants_of(s, &a, value); r; r = r->next) {
        if (str_eq(r->text, value) || r->text.n > 3 * value.n + STR_UINT_MAX)
            abort();
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str rest = {(const char *)data, size}, line, name, normal;
    struct connection_info client = {.original.port = 80};
    struct stream stream = {0};
    struct http_head *h = &stream.in_head;
    struct arena arena;
    const struct stream_info s = {.client = &client, .stream = &stream, .arena = &arena};
    size_t at;

    arena_init(&arena);
    http_head_init(h, &arena, true);
    if (str_next(&rest, '\n', &h->path) && str_next(&rest, '\n', &h->authority) &&
        str_next(&rest, '\n', &h->method)) {
        while (str_next(&rest, '\n', &line) && str_cut(&line, ':', &name))
            http_add(h, name, line);
    }
    if (str_starts(h->path, STR("/")) && path_normalise(PATH_BASE, h->path, &arena, &normal) &&
        str_find(http_path_only(normal), STR("/..;"), &at))
        abort();
    check_variants(&s, ATTRIBUTE_REQUEST_URL_PATH, http_path_only(h->path));
    check_variants(&s, ATTRIBUTE_REQUEST_HOST, h->authority);
    check_variants(&s, ATTRIBUTE_REQUEST_METHOD, h->method);
    check_tokens(h);
    arena_done(&arena);
    return 0;
}
