#include "mesh/expr/regex_key.h"

#include "mesh/expr/match.h"
#include "test/test.h"

static bool accept_any(void *arg, size_t item)
{
    (void)arg;
    (void)item;
    return true;
}

static const struct text_index *index_of(struct str pattern, struct arena *a)
{
    const struct text_key key = regex_key(pattern);
    struct text_index_builder b = {0};

    text_index_add(&b, &key, 0);
    return text_index_build(&b, a);
}

static bool fits(const struct text_index *x, struct str text)
{
    return text_index_find(x, text, 1, accept_any, NULL) == 0;
}

TEST(a_key_tells_apart_expressions_that_differ_in_literal_text)
{
    static const struct {
        const char *pattern, *hit, *miss;
    } rows[] = {
        {"/a/7", "/a/7", "/a/77"},
        {"^/a/7/[0-9]+$", "/a/7/1", "/a/8/1"},
        {"\\/a\\/7\\/.*", "/a/7/b/c", "/a/8/b/c"},
        {"/v\\d+/[^/]+/7(/.*)?", "/v1/a/7/b", "/v1/a/8/b"},
        {"/(v1|v2)/7/\\w*", "/v2/7/", "/v2/8/"},
        {".*\\.x7", "/a/b.x7", "/a/b.x8"},
        {"/a/[0-9]{2}-7", "/a/12-7", "/a/12-8"},
        {"(?i)/admin7/.*", "/ADMIN7/", "/ADMIN8/"},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct text_index *x = index_of(str_from(rows[i].pattern), &a);

        if (!fits(x, str_from(rows[i].hit)) || fits(x, str_from(rows[i].miss)))
            fail_msg("the key of %s is wrong", rows[i].pattern);
    }
    arena_done(&a);
}

static struct str draw_text(uint64_t *seed, const char *const *parts, size_t count, size_t length,
                            struct arena *a)
{
    struct str text = STR("");

    for (size_t i = 0; i < length; i++) {
        *seed = *seed * 6364136223846793005u + 1442695040888963407u;
        text = arena_printf(a, "%s%s", text.p, parts[(*seed >> 33) % count]);
    }
    return text;
}

#define KELVIN "\xe2\x84\xaa"
#define LONG_S "\xc5\xbf"

TEST(a_key_fits_every_text_that_its_expression_matches)
{
    static const char *const tokens[] = {
        "/",     "/",    "/",    "a",     "a",      "k",    "S",    "\xc3\xa4", "\\/",   "\\.",
        ".",     "*",    "?",    "+",     "*?",     "{0}",  "{2}",  "{",        "(",     ")",
        "(a|/)", "(?i)", "(?i:", "|",     "^",      "$",    "[^/]", "[^a]",     "[.-0]", "[ak]",
        "\\w",   "\\W",  "\\b",  "\\x2f", "\\Q\\E", "\\Q/", "\\57", "(/a)",     "(a)",   "\\z"};
    static const char *const letters[] = {"/", "/", "/", "a",    "a",    "A",       "k",
                                          "S", ".", "{", KELVIN, LONG_S, "\xc3\xa4"};
    struct str texts[400];
    size_t matches = 0;
    uint64_t seed = 1;
    struct arena a;
    struct err err;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(texts); i++)
        texts[i] = draw_text(&seed, letters, COUNT(letters), i % 5, &a);
    for (size_t round = 0; round < 10000; round++) {
        const struct str pattern = draw_text(&seed, tokens, COUNT(tokens), 1 + round % 6, &a);
        const struct text_index *x = index_of(pattern, &a);
        struct regex *r = regex_new(pattern, &err);

        for (size_t i = 0; r && i < COUNT(texts); i++) {
            if (regex_match(r, texts[i]) == MATCH_NO)
                continue;
            if (!fits(x, texts[i]))
                fail_msg("%s matches \"%s\", but its key does not fit", pattern.p, texts[i].p);
            matches++;
        }
        regex_free(r);
    }
    CHECK(matches > 10000);
    arena_done(&a);
}
