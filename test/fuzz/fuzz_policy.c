/* Lines, each a pattern behind a letter for its kind, and a last one, the value: the index of the
 * rules finds the first of all rules that applies. */
#include <stdlib.h>
#include <string.h>

#include "proxy/auth/authorize.h"

#define RULES_MAX 32u

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct pattern pattern_of(struct str line)
{
    static const enum pattern_kind kinds[] = {PATTERN_EXACT, PATTERN_PREFIX,   PATTERN_SUFFIX,
                                              PATTERN_GLOB,  PATTERN_TEMPLATE, PATTERN_PRESENT};

    return (struct pattern){.kind = kinds[(unsigned char)line.p[0] % COUNT(kinds)],
                            .text = str_sub(line, 1, line.n)};
}

static void add_rule(struct arena *a, struct policy_set *set, struct attribute_ref attribute,
                     struct str line)
{
    struct authorization_rule *r = &set->rules[set->rule_count++];
    struct condition *c = ARENA_NEW(a, struct condition);

    *c = (struct condition){
        .attribute = attribute, .one_of = ARENA_NEW(a, struct pattern), .one_of_count = 1};
    c->one_of[0] = pattern_of(line);
    r->groups = ARENA_NEW(a, struct clause_group);
    r->group_count = 1;
    r->groups->clauses = ARENA_NEW(a, struct clause);
    r->groups->count = 1;
    *r->groups->clauses = (struct clause){c, 1};
}

static void check(struct arena *a, struct policy_set *set, const struct stream_info *info)
{
    struct policy_set all = *set;

    all.index = (struct policy_index){.others = ARENA_ARRAY(a, set->rule_count + 1, uint32_t),
                                      .other_count = set->rule_count};
    for (size_t i = 0; i < set->rule_count; i++)
        all.index.others[i] = (uint32_t)i;
    policy_set_index(set, a);
    if (authorize_find(set, info) != authorize_find(&all, info))
        abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct attribute_ref path = {.id = ATTRIBUTE_REQUEST_URL_PATH},
                                      method = {.id = ATTRIBUTE_REQUEST_METHOD};
    struct str rest = {(const char *)data, size}, line = STR_NONE;
    struct connection_info client = {0};
    struct stream stream = {0};
    struct stream_info info = {.client = &client, .stream = &stream};
    struct policy_set set = {.action = size & 1 ? POLICY_ALLOW : POLICY_DENY};
    struct arena a;

    arena_init(&a);
    info.arena = &a;
    http_head_init(&stream.in_head, &a, true);
    set.rules = ARENA_ARRAY(&a, RULES_MAX, struct authorization_rule);
    while (set.rule_count < RULES_MAX && str_cut(&rest, '\n', &line)) {
        if (line.n > 0)
            add_rule(&a, &set, set.rule_count % 3 ? path : method, line);
    }
    stream.in_head.path = stream.in_head.method = rest;
    check(&a, &set, &info);
    arena_done(&a);
    return 0;
}
