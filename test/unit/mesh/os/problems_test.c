/* Problems that are raised, cleared and collected. */
#include "mesh/os/problems.h"

#include <pthread.h>

#include "mesh/base/buf.h"
#include "test/test.h"

/* Compare what is raised with `wanted`: "CODE=SENTENCE;" for each problem, then for each note. */
static void assert_raised(const char *wanted)
{
    struct problems p = {0};
    struct buf got;

    buf_init(&got, 4096);
    problems_add_raised(&p);
    for (size_t i = 0; i < p.problems.count; i++)
        buf_printf(&got, "%.*s=%.*s;", STR_ARG(p.problems.codes[i]), STR_ARG(p.problems.items[i]));
    for (size_t i = 0; i < p.notes.count; i++)
        buf_printf(&got, "%.*s;", STR_ARG(p.notes.items[i]));
    assert_string_equal(buf_cstr(&got), wanted);
    buf_done(&got);
    problems_done(&p);
}

TEST(a_problem_lasts_until_its_slot_is_cleared)
{
    struct problem *a = NULL, *b = NULL, *c = NULL;

    problem_raise(&a, PROBLEM_ACME_ORDER, "first");
    problem_raise_note(&b, "note");
    problem_raise(&c, PROBLEM_LOG_LOST, "two\nlines");
    problem_raise(&a, PROBLEM_ACME_ORDER, "attempt %d", 2);
    assert_raised("acme-order=attempt 2;log-lost=two lines;note;");
    problem_clear(&c);
    problem_clear(&c);
    problem_clear(&a);
    problem_raise(&c, PROBLEM_LOG_LOST, "again");
    assert_raised("log-lost=again;note;");
    problem_clear(&b);
    problem_clear(&c);
    assert_raised("");
}

TEST(the_beginning_and_the_end_of_a_problem_are_changes_and_a_repetition_is_not)
{
    struct problem *a = NULL;
    unsigned before = problems_changes();

    problem_raise(&a, PROBLEM_ACME_ORDER, "attempt 1");
    assert_int_equal(problems_changes(), before + 1);
    problem_raise(&a, PROBLEM_ACME_ORDER, "attempt 2");
    assert_int_equal(problems_changes(), before + 1);
    problem_clear(&a);
    problem_clear(&a);
    assert_int_equal(problems_changes(), before + 2);
}

TEST(the_same_problem_of_two_owners_is_shown_once_until_both_clear_it)
{
    struct problem *a = NULL, *b = NULL;

    problem_raise(&a, PROBLEM_NO_WRITER, "same");
    problem_raise(&b, PROBLEM_NO_WRITER, "same");
    assert_raised("no-writer=same;");
    problem_clear(&a);
    assert_raised("no-writer=same;");
    problem_clear(&b);
    assert_raised("");
}

TEST(a_problem_without_a_slot_ends_by_the_time_of_its_last_call)
{
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_LOG_LOST, "1 record");
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_LOG_LOST, "2 records");
    assert_raised("log-lost=2 records;");
    problem_raise_for(0, PROBLEM_LOG_LOST, "3 records");
    assert_raised("");
}

TEST(a_problem_of_a_subject_ends_with_a_success_of_that_subject)
{
    problem_raise_on(STR("a"), PROBLEM_NO_WRITER, "a fails");
    problem_raise_on(STR("b"), PROBLEM_NO_WRITER, "b fails");
    problem_raise_on(STR("a"), PROBLEM_NOTE, "note of a");
    problem_raise_on(STR("a"), PROBLEM_NO_WRITER, "a fails again");
    assert_raised("no-writer=a fails again;no-writer=b fails;note of a;");
    problem_clear_on(STR("a"), PROBLEM_NO_WRITER);
    problem_clear_on(STR("b"), PROBLEM_NOT_BUILT);
    assert_raised("no-writer=b fails;note of a;");
    problem_clear_on(STR("a"), PROBLEM_NOTE);
    problem_clear_on(STR("b"), PROBLEM_NO_WRITER);
    assert_raised("");
}

TEST(many_problems_of_one_kind_do_not_hide_another)
{
    struct problems p = {0};
    struct buf out;

    for (unsigned i = 0; i < 2 * PROBLEMS_MAX; i++)
        problems_add(&p, PROBLEM_PORT_TAKEN, "number %u", i);
    problems_add(&p, PROBLEM_SSH_PORT, "other");
    buf_init(&out, 4096);
    problems_metric(&p, &out);
    assert_true(str_ends(buf_str(&out), STR("gauge\nweft_problems{code=\"port-taken\"} 49\n"
                                            "weft_problems{code=\"ssh-port\"} 1\n")));
    buf_done(&out);
    problems_done(&p);
}

static void *raise_and_clear(void *arg)
{
    struct problem *slot = NULL;

    for (int i = 0; i < 1000; i++) {
        struct problems p = {0};

        problem_raise(&slot, PROBLEM_NO_WRITER, "round %d", i);
        problems_add_raised(&p);
        problems_done(&p);
        problem_clear(&slot);
    }
    return arg;
}

TEST(threads_raise_and_collect_at_once)
{
    pthread_t threads[4];

    for (size_t i = 0; i < COUNT(threads); i++)
        assert_int_equal(pthread_create(&threads[i], NULL, raise_and_clear, NULL), 0);
    for (size_t i = 0; i < COUNT(threads); i++)
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    assert_raised("");
}
