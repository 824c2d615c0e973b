/* A token that somebody pasted: what parses must print and parse again as the same. */
#include <stdlib.h>

#include "pki/token.h"

static int parse(struct str text, struct token *out, struct err *err)
{
    return token_parse(text, out, err) == 0 ? 0 : token_parse_of_operator(text, out, err);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct token t, again;
    struct buf text, text_again;
    struct err err;

    if (token_parse_address((struct str){(const char *)data, size}, &t, &err) == 0 &&
        (t.endpoint_count == 0 || !token_is_endpoint(str_from(t.endpoints[t.endpoint_count - 1]))))
        abort();
    if (parse((struct str){(const char *)data, size}, &t, &err) != 0)
        return 0;
    buf_init(&text, TOKEN_MAX);
    if (token_format(&t, &text, &err) != 0 || text.failed)
        abort();
    buf_init(&text_again, TOKEN_MAX);
    if (parse(buf_str(&text), &again, &err) != 0 || token_format(&again, &text_again, &err) != 0 ||
        !str_eq(buf_str(&text), buf_str(&text_again)))
        abort();
    buf_done(&text_again);
    buf_done(&text);
    return 0;
}
