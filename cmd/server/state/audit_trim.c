#include "cmd/server/state/audit_trim.h"

#include "mesh/base/mem.h"
#include "mesh/os/problems.h"
#include "store/records/ledger.h"

#define TRIM_MS      60000
#define TRIM_MORE_MS 50 /* while rows are left to remove */

struct audit_trim {
    struct server_state *server;
    struct job job;
    struct task task;
    struct timer timer;
    struct problem *problem;
};

static void run(struct task *task, unsigned notes)
{
    struct audit_trim *t = CONTAINER(task, struct audit_trim, task);
    const struct server_state *s = t->server;
    bool has_more = false;
    struct err err;

    (void)notes;
    if (!t->job.is_running)
        return;
    if (ledger_audit_trim(s->store, s->settings.keep_audit_rows, &has_more, &err))
        problem_raise(&t->problem, PROBLEM_AUDIT_NOT_TRIMMED,
                      "old rows of the audit log are not removed: %s; check the server's disk, "
                      "and run weft server check",
                      err.text);
    else
        problem_clear(&t->problem);
    timer_in(&t->timer, has_more && !t->problem ? TRIM_MORE_MS : TRIM_MS);
}

static void start(void *arg)
{
    struct audit_trim *t = arg;

    if (t->server->settings.keep_audit_rows)
        timer_in(&t->timer, TRIM_MORE_MS);
}

static void stop(void *arg)
{
    struct audit_trim *t = arg;

    timer_stop(&t->timer);
    problem_clear(&t->problem);
}

struct audit_trim *audit_trim_new(struct server_state *s)
{
    struct audit_trim *t = MEM_NEW(struct audit_trim);

    t->server = s;
    task_init(&t->task, s->loop, run);
    timer_init(&t->timer, &t->task, 1);
    t->job = (struct job){.start = start, .stop = stop, .arg = t};
    jobs_add(&s->jobs, &t->job);
    return t;
}

void audit_trim_free(struct audit_trim *t)
{
    if (!t)
        return;
    jobs_remove(&t->server->jobs, &t->job);
    task_forget(&t->task);
    mem_free(t);
}
