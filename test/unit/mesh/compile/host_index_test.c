#include "mesh/compile/host_index.h"

#include "mesh/expr/match.h"
#include "test/test.h"

static void count_visit(void *arg, void *visits)
{
    (void)arg;
    ++*(unsigned *)visits;
}

TEST(a_search_finds_each_host_that_covers_or_is_covered_once)
{
    static const char *const hosts[] = {"*",       "*c",   "*.c",   "*b.c",  "*.b.c",  "*-a.b.c",
                                        "*.a.b.c", "c",    "b.c",   "ab.c",  "a.b.c",  "x-a.b.c",
                                        "a.b.c",   "a.bc", "a.b.d", "*.b.d", "x.a.b.c"};
    unsigned visits[COUNT(hosts)] = {0};
    struct host_index x = {0};

    for (size_t i = 0; i < COUNT(hosts); i++)
        host_index_add(&x, str_from(hosts[i]), &visits[i]);
    for (size_t i = 0; i < COUNT(hosts); i++) {
        const struct str host = str_from(hosts[i]);

        host_index_each(&x, host, count_visit, NULL);
        for (size_t k = 0; k < COUNT(hosts); k++) {
            const struct str other = str_from(hosts[k]);

            if (visits[k] != (match_host_covers(host, other) || match_host_covers(other, host)))
                fail_msg("%s finds %s %u times", hosts[i], hosts[k], visits[k]);
            visits[k] = 0;
        }
    }
    host_index_done(&x);
}
