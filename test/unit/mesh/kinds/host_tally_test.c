#include "mesh/kinds/host_tally.h"

#include "test/unit/fixtures/doc_world.h"

static bool covers(struct str outer, struct str inner)
{
    if (outer.p[0] != '*')
        return str_eq(outer, inner);
    return str_ends(str_sub(inner, inner.p[0] == '*', inner.n), str_sub(outer, 1, outer.n));
}

/* All texts of up to four characters from "ab.", each with and without a '*' before it. */
static size_t list_hosts(struct arena *a, struct str *out)
{
    size_t count = 1;

    out[0] = STR("*");
    for (size_t i = 0; out[i].n < 5; i++) {
        for (const char *c = "ab."; *c; c++)
            out[count++] = arena_printf(a, "%.*s%c", STR_ARG(out[i]), *c);
    }
    for (size_t i = 1, wildcards = count; i < wildcards; i++)
        out[count++] = str_sub(out[i], 1, out[i].n);
    return count;
}

TEST(the_sums_are_those_of_comparing_each_pair)
{
    struct str hosts[256];
    struct arena a = {0};
    const size_t count = list_hosts(&a, hosts);

    for (size_t step = 1; step < 12; step++) {
        struct host_tally t = {0};

        for (size_t i = step - 1; i < count; i += step)
            host_tally_add(&t, hosts[i], (double)(i + 1));
        for (size_t k = 0; k < count; k++) {
            size_t covering = 0, overlapping = 0;

            for (size_t i = step - 1; i < count; i += step) {
                covering += covers(hosts[i], hosts[k]) ? i + 1 : 0;
                overlapping += covers(hosts[i], hosts[k]) || covers(hosts[k], hosts[i]) ? i + 1 : 0;
            }
            CHECK_INT((size_t)host_tally_covering(&t, hosts[k]), covering);
            CHECK_INT((size_t)host_tally_overlapping(&t, hosts[k]), overlapping);
        }
        host_tally_done(&t);
    }
    arena_done(&a);
}
