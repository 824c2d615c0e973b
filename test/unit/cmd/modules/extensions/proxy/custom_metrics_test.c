#include "cmd/modules/extensions/proxy/custom_metrics.h"

#include "mesh/os/problems.h"
#include "test/test.h"

static uint64_t change(struct custom_metrics *m, uint64_t name, struct custom_change c)
{
    char text[STR_UINT_MAX];

    return custom_metrics_change(m, STR("lua"), str_of_uint(name, text), c);
}

static size_t count_notes(void)
{
    struct problems all = {0};
    size_t count;

    problems_add_raised(&all);
    count = all.notes.count;
    problems_done(&all);
    return count;
}

TEST(a_value_does_not_fall_below_zero)
{
    struct custom_metrics *m = custom_metrics_new();

    CHECK_INT(change(m, 1, (struct custom_change){.added = 2}), 2);
    CHECK_INT(change(m, 1, (struct custom_change){.resets = true, .added = 5}), 5);
    CHECK_INT(change(m, 1, (struct custom_change){.subtracted = 6}), 0);
    custom_metrics_free(m);
}

TEST(a_name_beyond_the_limit_is_dropped_with_a_note)
{
    const struct custom_change one = {.added = 1};
    struct custom_metrics *m = custom_metrics_new();

    for (unsigned i = 0; i < LIMIT_WASM_METRICS; i++)
        CHECK_INT(change(m, i, one), 1);
    CHECK_INT(count_notes(), 0);
    CHECK_INT(change(m, LIMIT_WASM_METRICS, one), 0);
    CHECK_INT(count_notes(), 1);
    CHECK_INT(change(m, 0, one), 2);
    problem_clear_on(STR("custom metrics"), PROBLEM_NOTE);
    custom_metrics_free(m);
}
