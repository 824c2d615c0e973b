/* Lines: a regular expression for a path, and samples of paths, each of which is given in turn.
 *
 * What request_sets.c reads from the expression must agree with the matcher. If the expression is
 * within the given prefix or exact path, so is each sample that it matches. If the given path is
 * within the expression, the expression matches it. If it takes nothing from a rule for the given
 * path, it does not match that path. Parts of the expression serve as paths too. */
#include "test/fuzz/fuzz.h"

#include "mesh/analysis/request_sets.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

#define PATHS_MAX 24

/* A VirtualService with one match. */
struct document {
    struct http_rule_match match;
    struct http_rule rule;
    struct virtual_service spec;
    struct object object;
    struct request_sets sets;
};

static void document_init(struct document *d, enum match_kind kind, struct str text,
                          int64_t created_ms)
{
    *d = (struct document){.match.uri = {.kind = kind, .text = text}};
    d->rule = (struct http_rule){.match = &d->match, .match_count = 1};
    d->spec = (struct virtual_service){.http = &d->rule, .http_count = 1};
    d->object = (struct object){.meta.kind = kind_get(KIND_VIRTUAL_SERVICE), .spec = &d->spec};
    request_sets_add(&d->sets, &d->object, created_ms);
}

static bool is_kept(const struct document *wanted, const struct document *given,
                    const struct document *other)
{
    static const struct request_sets none;
    size_t comparisons = 0;
    struct str path;

    return request_sets_judge(&wanted->sets, &given->sets, other ? &other->sets : &none,
                              &comparisons, &path) == REQUESTS_KEPT;
}

/* A request's path begins with a slash, and has neither controls nor bytes beyond ASCII. */
static bool is_path(struct str text)
{
    for (size_t i = 0; i < text.n; i++) {
        if ((uint8_t)text.p[i] <= ' ' || (uint8_t)text.p[i] > '~')
            return false;
    }
    return str_starts(text, STR("/"));
}

static void compare(const struct document *d, const struct regex *r, struct str given,
                    const struct str *paths, size_t count)
{
    const enum match_result of_given = regex_match(r, given);
    struct document prefix, exact, all;

    document_init(&prefix, MATCH_PREFIX, given, 2);
    document_init(&exact, MATCH_EXACT, given, 2);
    document_init(&all, MATCH_PREFIX, STR("/"), 3);
    for (size_t i = 0; i < count; i++) {
        const enum match_result result = regex_match(r, paths[i]);

        CHECK(result != MATCH_YES || !is_kept(d, &prefix, NULL) || str_starts(paths[i], given));
        CHECK(result != MATCH_YES || !is_kept(d, &exact, NULL) || str_eq(paths[i], given));
        CHECK(result != MATCH_NO || !is_kept(&prefix, d, NULL) || !str_starts(paths[i], given));
    }
    CHECK(of_given != MATCH_NO || !is_kept(&exact, d, NULL));
    /* ".*" comes after all other rules. */
    CHECK(of_given != MATCH_YES || !is_kept(d, &all, &exact) ||
          str_eq(d->match.uri.text, STR(".*")));
    request_sets_done(&prefix.sets);
    request_sets_done(&exact.sets);
    request_sets_done(&all.sets);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str input = {(const char *)data, size}, paths[PATHS_MAX];
    const struct str pattern = fuzz_until(&input, '\n');
    struct err err;
    struct regex *r = regex_new(pattern, &err);
    struct document d;
    size_t count = 0;

    document_init(&d, MATCH_REGEX, pattern, 1);
    while (input.n > 0 && count < PATHS_MAX / 2) {
        paths[count] = fuzz_until(&input, '\n');
        count += is_path(paths[count]);
    }
    for (size_t n = 1; n <= pattern.n && count < PATHS_MAX; n++) {
        paths[count] = str_sub(pattern, 0, n);
        count += is_path(paths[count]);
    }
    for (size_t i = 0; r && i < count; i++)
        compare(&d, r, paths[i], paths, count);
    request_sets_done(&d.sets);
    regex_free(r);
    return 0;
}
