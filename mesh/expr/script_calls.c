/* Finds calls of the methods that proxy/extension/lua does not implement, in a script's text. */
#include "mesh/expr/script.h"

#include <ctype.h>

/* Return the length of the "[==[ ... ]==]" at the start of `s`, or 0 if there is none. */
static size_t long_bracket_size(struct str s)
{
    size_t open = 1;

    while (open < s.n && s.p[open] == '=')
        open++;
    if (open >= s.n || s.p[0] != '[' || s.p[open] != '[')
        return 0;
    for (size_t i = open + 1, from = 0; i < s.n; i++) {
        if (s.p[i] == ']' && from > 0 && i - from == open)
            return i + 1;
        if (s.p[i] != '=')
            from = s.p[i] == ']' ? i : 0;
    }
    return s.n;
}

/* Return the length of the comment, string, word or other character at the start of `s`. */
static size_t token_size(struct str s)
{
    size_t n = 0;

    if (str_starts(s, STR("--"))) {
        n = long_bracket_size(str_sub(s, 2, s.n));
        if (n > 0)
            return n + 2;
        return str_find(s, STR("\n"), &n) ? n : s.n;
    }
    if (s.p[0] == '"' || s.p[0] == '\'') {
        for (n = 1; n < s.n && s.p[n] != s.p[0];)
            n += s.p[n] == '\\' ? 2 : 1;
        return MIN(n + 1, s.n);
    }
    while (n < s.n && (isalnum((unsigned char)s.p[n]) || s.p[n] == '_'))
        n++;
    if (n == 0)
        n = long_bracket_size(s);
    return MAX(n, 1);
}

const char *script_unsupported_call(struct str code)
{
    static const char *const names[] = {"importPublicKey", "verifySignature",
                                        "setUpstreamOverrideHost", "setHttp1ReasonPhrase"};
    bool is_method = false;

    while (code.n > 0) {
        const struct str token = str_sub(code, 0, token_size(code));

        for (size_t i = 0; is_method && i < COUNT(names); i++) {
            if (str_eq(token, str_from(names[i])))
                return names[i];
        }
        if (!isspace((unsigned char)token.p[0]) && !str_starts(token, STR("--")))
            is_method = token.p[0] == ':';
        code = str_sub(code, token.n, code.n);
    }
    return NULL;
}
