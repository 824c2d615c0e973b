/* Whether the rules of one policy lie within those of another, against the requests that they
 * match. */
#include "cmd/modules/envoy/translate/coverage.h"

#include "test/test.h"

#define ROUNDS 20000u

static const enum attribute attributes[] = {ATTRIBUTE_REQUEST_HOST, ATTRIBUTE_REQUEST_URL_PATH};
static const struct str texts[] = {STR_INIT("a"), STR_INIT("ab"), STR_INIT("b"), STR_INIT("a:1")};
static const enum pattern_kind kinds[] = {PATTERN_EXACT, PATTERN_EXACT, PATTERN_PREFIX,
                                          PATTERN_SUFFIX, PATTERN_PRESENT};
static uint64_t seed = 1;

static size_t below(size_t n)
{
    seed = seed * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(seed >> 33) % n;
}

static struct pattern *make_patterns(struct arena *a, size_t count)
{
    struct pattern *list = ARENA_ARRAY(a, count + 1, struct pattern);

    for (size_t i = 0; i < count; i++)
        list[i] = (struct pattern){.kind = kinds[below(COUNT(kinds))],
                                   .text = texts[below(COUNT(texts))]};
    return list;
}

static struct clause make_clause(struct arena *a)
{
    const struct clause clause = {ARENA_ARRAY(a, 2, struct condition), 1 + below(2)};

    for (struct condition *c = clause.conditions; c < clause.conditions + clause.count; c++) {
        c->attribute.id = attributes[below(COUNT(attributes))];
        c->one_of_count = below(3);
        c->one_of = make_patterns(a, c->one_of_count);
        c->none_of_count = below(3) / 2;
        c->none_of = make_patterns(a, c->none_of_count);
    }
    return clause;
}

static struct authorization_rule make_rule(struct arena *a)
{
    const struct authorization_rule r = {.groups = ARENA_ARRAY(a, 2, struct clause_group),
                                         .group_count = below(3)};

    for (struct clause_group *g = r.groups; g < r.groups + r.group_count; g++) {
        *g = (struct clause_group){ARENA_ARRAY(a, 2, struct clause), 1 + below(2)};
        for (size_t i = 0; i < g->count; i++)
            g->clauses[i] = make_clause(a);
    }
    return r;
}

static bool has_any(const struct pattern *list, size_t count, struct str value)
{
    bool has = false;

    for (size_t i = 0; i < count; i++)
        has |= pattern_has(&list[i], value, false);
    return has;
}

static bool holds(const struct clause *clause, struct str host, struct str path)
{
    bool all = true;

    for (const struct condition *c = clause->conditions; c < clause->conditions + clause->count;
         c++) {
        const struct str value = c->attribute.id == ATTRIBUTE_REQUEST_HOST ? host : path;

        all &= (c->one_of_count == 0 || has_any(c->one_of, c->one_of_count, value)) &&
               !has_any(c->none_of, c->none_of_count, value);
    }
    return all;
}

static bool matches(const struct authorization_rule *r, struct str host, struct str path)
{
    bool all = true;

    for (const struct clause_group *g = r->groups; g < r->groups + r->group_count; g++) {
        bool any = false;

        for (size_t i = 0; i < g->count; i++)
            any |= holds(&g->clauses[i], host, path);
        all &= any;
    }
    return all;
}

static struct node *list_of(struct arena *a, const struct authorization_rule *r)
{
    struct node *rules = node_new(a, NODE_LIST);

    node_append(rules, coverage_of_policy(a, r));
    return rules;
}

/* With `is_scoped`, the requests are those for the host "a". */
static void check_requests(const struct authorization_rule *narrow,
                           const struct authorization_rule *wide, bool is_scoped)
{
    for (size_t i = 0; i < COUNT(texts) * COUNT(texts); i++) {
        const struct str host = texts[i / COUNT(texts)], path = texts[i % COUNT(texts)];

        if (!is_scoped || str_eq(host, STR("a")) || str_eq(host, STR("a:1")))
            CHECK(!matches(narrow, host, path) || matches(wide, host, path));
    }
}

TEST(a_rule_within_another_matches_no_other_request)
{
    size_t within[2] = {0};

    for (size_t i = 0; i < ROUNDS; i++) {
        struct authorization_rule narrow, wide;
        struct node *scope;
        struct arena a;

        arena_init(&a);
        narrow = make_rule(&a);
        wide = make_rule(&a);
        scope = node_new(&a, NODE_LIST);
        coverage_add_value(
            &a, coverage_add_condition(&a, scope, coverage_subject(&a, ATTRIBUTE_REQUEST_HOST)),
            PATTERN_EXACT, STR("a"));
        CHECK(coverage_is_within(list_of(&a, &wide), list_of(&a, &wide), NULL));
        for (size_t is_scoped = 0; is_scoped < 2; is_scoped++) {
            if (!coverage_is_within(list_of(&a, &narrow), list_of(&a, &wide),
                                    is_scoped ? scope : NULL))
                continue;
            within[is_scoped] += wide.group_count > 0;
            check_requests(&narrow, &wide, is_scoped);
        }
        arena_done(&a);
    }
    CHECK(within[0] > ROUNDS / 100 && within[1] > within[0]);
}
