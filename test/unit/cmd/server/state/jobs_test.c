#include "cmd/server/state/jobs.h"

#include <string.h>

#include "test/test.h"

/* A start appends the job's letter to the trace in upper case, and a stop in lower case. */
struct traced {
    struct job job;
    char letter, *trace;
    struct jobs *resigns;
};

static void on_start(void *arg)
{
    struct traced *t = arg;

    t->trace[strlen(t->trace)] = (char)(t->letter - 'a' + 'A');
    if (t->resigns)
        jobs_set_writer(t->resigns, false);
}

static void on_stop(void *arg)
{
    struct traced *t = arg;

    t->trace[strlen(t->trace)] = t->letter;
}

static void add(struct jobs *all, struct traced *t)
{
    t->job = (struct job){.start = on_start, .stop = on_stop, .arg = t};
    jobs_add(all, &t->job);
}

TEST(jobs_start_in_order_and_stop_in_the_opposite_one)
{
    char trace[32] = "";
    struct traced a = {.letter = 'a', .trace = trace}, b = {.letter = 'b', .trace = trace};
    struct jobs all = {0};

    add(&all, &a);
    add(&all, &b);
    jobs_set_writer(&all, true);
    jobs_set_writer(&all, false);
    jobs_set_writer(&all, false);
    jobs_set_writer(&all, true);
    jobs_remove(&all, &a.job);
    jobs_remove(&all, &a.job);
    jobs_set_writer(&all, false);
    CHECK_INT(strcmp(trace, "ABbaABab"), 0);
}

TEST(no_further_job_starts_once_the_role_is_lost)
{
    char trace[32] = "";
    struct jobs all = {0};
    struct traced a = {.letter = 'a', .trace = trace, .resigns = &all},
                  b = {.letter = 'b', .trace = trace};

    jobs_set_writer(&all, false);
    add(&all, &a);
    add(&all, &b);
    jobs_set_writer(&all, true);
    CHECK_INT(strcmp(trace, "Aa"), 0);
}
