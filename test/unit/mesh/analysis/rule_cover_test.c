#include "mesh/analysis/rule_cover.h"

#include "mesh/format/json.h"
#include "test/test.h"

static uint64_t seed = 1;

static unsigned below(unsigned n)
{
    seed = seed * 6364136223846793005ull + 1442695040888963407ull;
    return (unsigned)(seed >> 33) % n;
}

static struct node *list_of(struct arena *a, struct node *only)
{
    struct node *list = node_new(a, NODE_LIST);

    node_append(list, node_copy(a, only));
    return list;
}

static struct node *read_rules(struct arena *a, const char *text)
{
    struct node *n;
    struct err err;

    CHECK(json_read(str_from(text), a, &n, &err) == 0);
    return n;
}

static bool is_covered(struct arena *a, const struct node *wide, const struct node *narrow)
{
    struct rule_cover c = {.arena = a};
    const bool is = rule_cover_each(&c, wide, narrow);

    rule_cover_done(&c);
    return is;
}

TEST(a_rule_covers_those_that_match_less)
{
    static const struct {
        const char *wide, *narrow;
        bool covers, is_mutual;
    } rows[] = {
        {"[{}]", "[{\"paths\":[\"a\"]}]", true, false},
        {"[{\"paths\":[\"a\",\"b\"]}]", "[{\"paths\":[\"b\"]},{\"paths\":[\"a\"]}]", true, false},
        {"[{\"notPaths\":[\"a\"]}]", "[{\"notPaths\":[\"b\",\"a\"]}]", true, false},
        {"[{\"when\":[{\"key\":\"a\"}]}]", "[{\"when\":[{\"key\":\"b\"},{\"key\":\"a\"}]}]", true,
         false},
        {"[{\"when\":[{\"key\":\"a\"},{\"key\":\"b\"}]}]",
         "[{\"when\":[{\"key\":\"b\"},{\"key\":\"a\"}]}]", true, true},
        {"[{\"paths\":[\"a\"]}]", "[{\"hosts\":[\"a\"]}]", false, false},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct node *wide = read_rules(&a, rows[i].wide),
                          *narrow = read_rules(&a, rows[i].narrow);

        CHECK_INT(is_covered(&a, wide, narrow), rows[i].covers);
        CHECK_INT(is_covered(&a, narrow, wide), rows[i].is_mutual);
    }
    arena_done(&a);
}

static struct node *random_part(struct arena *a, unsigned depth) /* NOLINT(misc-no-recursion) */
{
    static const char *const keys[][3] = {{"hosts", "paths", "notPaths"}, {"from", "to", "when"}};
    struct node *map = node_new(a, NODE_MAP);

    for (size_t i = 0; i < COUNT(keys[0]); i++) {
        struct node *list = node_new(a, NODE_LIST);

        for (unsigned n = below(30) ? 1 + below(2) : 0; n > 0; n--)
            node_append(list, depth ? random_part(a, depth - 1) : node_number(a, below(2)));
        if (below(depth ? 5 : 2))
            node_set(map, str_from(keys[depth][i]), list);
    }
    return map;
}

/* A list of one item has no index. */
TEST(the_index_finds_what_single_comparisons_find)
{
    size_t counts[2] = {0};

    for (unsigned round = 0; round < 60; round++) {
        struct arena a;
        struct node *wide;

        arena_init(&a);
        wide = node_new(&a, NODE_LIST);
        while (wide->count < 12)
            node_append(wide, random_part(&a, 1));
        for (unsigned i = 0; i < 20; i++) {
            const struct node *narrow = list_of(&a, random_part(&a, 1));
            bool wanted = false;

            for (struct node *w = wide->first; w; w = w->next)
                wanted |= is_covered(&a, list_of(&a, w), narrow);
            CHECK_INT(is_covered(&a, wide, narrow), wanted);
            counts[wanted]++;
        }
        arena_done(&a);
    }
    CHECK(counts[false] > 100 && counts[true] > 100);
}

TEST(the_comparisons_grow_as_the_rules_do)
{
    const size_t count = 500;
    struct rule_cover c = {0};
    struct node *lists[2];
    struct arena a;

    arena_init(&a);
    c.arena = &a;
    for (size_t side = 0; side < COUNT(lists); side++) {
        lists[side] = node_new(&a, NODE_LIST);
        for (size_t i = 0; i < count; i++)
            node_append(lists[side],
                        read_rules(&a, arena_printf(&a,
                                                    "{\"methods\":[\"GET\"],\"to\":[{\"hosts\":["
                                                    "\"h%zu\"]}],\"notPaths\":[\"a\"]}",
                                                    side ? count - 1 - i : i)
                                           .p));
    }
    CHECK(rule_cover_each(&c, lists[0], lists[1]));
    CHECK(c.comparisons < 20 * count);
    rule_cover_done(&c);
    arena_done(&a);
}
