/* An expression is first reduced to an outline: its literal text, with a wildcard for each other
 * part. "/v[0-9]+/a.*b" becomes "/v", IN_SEGMENT, "/a", ANY_TEXT, "b". */
#include "mesh/expr/regex_key.h"

#include "mesh/base/ascii.h"
#include "mesh/base/bounded.h"
#include "mesh/expr/match.h"
#include "mesh/expr/regex_syntax.h"

/* Literal text is printable, so these are free. */
enum {
    IN_SEGMENT = 1, /* any text without a slash */
    ANY_TEXT = 2,
};

struct outline {
    struct str pattern;
    char symbols[LIMIT_REGEX_BYTES];
    size_t count;
    bool ignores_case;
    bool is_unknown; /* the symbols may not cover all that matches */
};

/* ---- the outline ---- */

static char wildcard_for(char symbol)
{
    return symbol == '/' || symbol == ANY_TEXT ? ANY_TEXT : IN_SEGMENT;
}

/* Without regard to case, k and s also match the Kelvin sign and the long s. */
static char literal_symbol(const struct outline *o, char c, size_t depth)
{
    const bool has_other_forms = o->ignores_case && str_has(STR("ks"), ascii_lower(c));

    return depth > 0 || c < ' ' || c > '~' || has_other_forms ? wildcard_for(c) : c;
}

/* Of a class, or an escape that stands for one character at most. */
static char class_symbol(struct str token)
{
    struct err ignored;
    struct regex *r = regex_new(token, &ignored);
    const bool lacks_slash = r && regex_match(r, STR("/")) == MATCH_NO;

    regex_free(r);
    return lacks_slash ? IN_SEGMENT : ANY_TEXT;
}

static char symbol_of(const struct outline *o, struct str token, size_t depth)
{
    const char first = token.p[0];

    if (first == '\\' && token.n == 2 && str_has(STR(REGEX_SPECIAL "/-"), token.p[1]))
        return literal_symbol(o, token.p[1], depth);
    if (first == '\\' || first == '[')
        return class_symbol(token);
    if (first == '.')
        return ANY_TEXT;
    return str_has(STR("()|^$"), first) ? IN_SEGMENT : literal_symbol(o, first, depth);
}

static bool is_repetition(struct str token)
{
    return str_has(STR("*+?"), token.p[0]) || (token.p[0] == '{' && token.n > 1);
}

static bool is_outer_anchor(const struct outline *o, struct str token)
{
    return (token.p == o->pattern.p && str_eq(token, STR("^"))) ||
           (token.p == o->pattern.p + o->pattern.n - 1 && str_eq(token, STR("$")));
}

/* A group has only wildcards, so its repetition changes nothing. To PCRE2, a repetition after an
 * empty quotation is that of the character before it. */
static void add_token(void *outline, struct str token, size_t depth)
{
    struct outline *o = outline;

    o->is_unknown |= str_starts(token, STR("\\Q")) || (depth == 0 && str_eq(token, STR("|")));
    o->ignores_case |= str_starts(token, STR("(?")) && str_has(token, 'i');
    if (o->is_unknown || is_outer_anchor(o, token))
        return;
    if (!is_repetition(token))
        NEXT_IN(o->symbols, o->count) = symbol_of(o, token, depth);
    else if (o->count > 0)
        o->symbols[o->count - 1] = wildcard_for(o->symbols[o->count - 1]);
}

/* ---- the key ---- */

static bool is_literal(char symbol)
{
    return symbol != IN_SEGMENT && symbol != ANY_TEXT;
}

static struct str take_literal(struct str *rest)
{
    const struct str all = *rest;

    while (rest->n > 0 && is_literal(rest->p[0]))
        *rest = str_sub(*rest, 1, rest->n);
    return str_sub(all, 0, all.n - rest->n);
}

static struct str last_literal(struct str symbols)
{
    size_t start = symbols.n;

    while (start > 0 && is_literal(symbols.p[start - 1]))
        start--;
    return str_sub(symbols, start, symbols.n);
}

static struct text_key key_of(struct str rest)
{
    struct text_key key = {0};
    struct str segment;

    for (text_key_add(&key, take_literal(&rest)); rest.n > 0;
         text_key_add(&key, take_literal(&rest))) {
        const struct str suffix = last_literal(rest);

        if (!str_cut(&rest, '/', &segment) || str_has(segment, ANY_TEXT)) {
            text_key_add_suffix(&key, suffix);
            return key;
        }
        text_key_add_segment(&key);
        text_key_add(&key, STR("/"));
    }
    text_key_add_end(&key);
    return key;
}

struct text_key regex_key(struct str pattern)
{
    struct outline o = {.pattern = pattern};
    struct buf translated;
    struct err ignored;

    buf_init(&translated, REGEX_TRANSLATED_BYTES);
    if (regex_translate(pattern, &translated, add_token, &o, &ignored))
        o.is_unknown = true;
    buf_done(&translated);
    return o.is_unknown ? (struct text_key){0} : key_of((struct str){o.symbols, o.count});
}
