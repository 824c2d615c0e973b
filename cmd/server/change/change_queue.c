#include "cmd/server/change/change_queue.h"

#include "cmd/server/session/hold.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/store.h"

#define UNDO_RETRY_MS 5000
#define HOLD_POLL_MS  100

enum { NOTE_STEP = 1, NOTE_UNDO = 2, NOTE_HEAD = 4 };

struct change_queue {
    struct change_target to;
    struct job job;
    struct store_watch *undo_watch;
    struct task task;
    struct timer step_timer, undo_timer;
    struct list_node waiting;
    struct change_job *current; /* between change_begin and change_end */
    int64_t timed_revision;     /* the one that undo_timer runs for; 0: none */
    struct change_job undo;
    struct arena undo_arena;
    bool is_undoing;
    struct problem *problem;
};

/* ---- confirmation ---- */

/* The wall clock is read once, so that setting it does not put off the undoing. */
static void follow_head(struct change_queue *q)
{
    const struct server_state *s = q->to.server;
    int64_t undo_ms = q->job.is_running ? revision_undo_ms(s->revisions) : 0;
    int64_t revision = undo_ms ? revision_unconfirmed(s->revisions) : 0;

    if (!undo_ms) {
        timer_stop(&q->undo_timer);
        problem_clear(&q->problem);
    } else if (q->timed_revision != revision) {
        timer_in(&q->undo_timer,
                 MIN(MAX(undo_ms - loop_wall_ms(s->loop), 0), CHANGE_CONFIRM_MAX_MS));
    }
    q->timed_revision = revision;
}

static void on_undone(struct change_job *job, enum change_outcome outcome)
{
    struct change_queue *q = CONTAINER(job, struct change_queue, undo);
    long long revision = job->change.restore + 1;

    if (outcome == CHANGE_INVALID)
        (void)findings_err(&job->change.findings, &job->result.err);
    if (outcome == CHANGE_DONE) {
        log_warn("a change was not confirmed in time and is undone revision=%lld", revision);
        for (const struct finding *f = job->change.findings.first; f; f = f->next)
            log_warn("%.*s", STR_ARG(f->detail));
    } else if (q->timed_revision == revision) { /* else a rollback has come first */
        problem_raise(&q->problem, PROBLEM_UNDO_FAILED,
                      "revision %lld was not confirmed in time and cannot be undone: %s; remove "
                      "the cause, or keep the revision with weft confirm",
                      revision, job->result.err.text);
        timer_in(&q->undo_timer, UNDO_RETRY_MS);
    }
    q->is_undoing = false;
    arena_done(&q->undo_arena);
}

static void begin_undo(struct change_queue *q)
{
    struct change *x = &q->undo.change;

    q->is_undoing = true;
    q->undo = (struct change_job){.who = {.now_ms = loop_wall_ms(q->to.server->loop),
                                          .actor = STR("server"),
                                          .source = STR("local")},
                                  .done = on_undone};
    change_init(x, &q->undo_arena);
    x->is_undo = x->reverts = true;
    x->restore = q->timed_revision - 1;
    x->message = STR("it was not confirmed");
    list_push(q->waiting.next, &q->undo.link); /* to the front */
}

int change_queue_confirm(struct change_queue *q, int64_t revision, const struct ledger_audit *who,
                         struct err *err)
{
    struct revisions *r = q->to.server->revisions;
    const int64_t unconfirmed = revision_unconfirmed(r);
    struct ledger_audit audit = *who;

    if (unconfirmed && revision != unconfirmed)
        return err_set(err, ERR_CONFLICT,
                       "revision %lld does not await confirmation, but revision %lld does",
                       (long long)revision, (long long)unconfirmed);
    if ((!unconfirmed && revision != revision_current(r)) || q->is_undoing)
        return err_set(err, ERR_CONFLICT,
                       "revision %lld does not await confirmation; it may have been undone: see "
                       "weft history",
                       (long long)revision);
    audit.revision_before = audit.revision = revision;
    if (!unconfirmed)
        return 0;
    if (revision_confirm(r, &audit, err))
        return -1;
    return hold_note_confirmation(q->to.server, err)
               ? err_wrap(err, "the revision is confirmed, but the hosts were not told")
               : 0;
}

static void on_undo_row(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    task_wake(&((struct change_queue *)arg)->task, NOTE_HEAD);
}

/* ---- jobs ---- */

static void step(struct change_queue *q)
{
    struct change_job *job = q->current;
    enum change_outcome outcome;

    if (job ? change_is_waiting(&job->change) : list_is_empty(&q->waiting))
        return;
    /* The reports that decide whether hosts get the change are about to come. */
    if (!job && hold_is_deciding(q->to.server)) {
        timer_in(&q->step_timer, HOLD_POLL_MS);
        return;
    }
    if (!job) {
        job = q->current = CONTAINER(q->waiting.next, struct change_job, link);
        list_remove(&job->link);
        change_begin(&job->change, &q->to, &job->who, &job->result);
    }
    outcome = change_step(&job->change);
    if (outcome != CHANGE_GOING) {
        change_end(&job->change);
        q->current = NULL;
        hold_note_change(q->to.server);
        follow_head(q); /* `done` of the undoing looks at the result */
        job->done(job, outcome);
    }
    if (q->current || !list_is_empty(&q->waiting))
        timer_in(&q->step_timer, 0);
}

static void resume(void *arg)
{
    step(arg);
}

static void run(struct task *t, unsigned notes)
{
    struct change_queue *q = CONTAINER(t, struct change_queue, task);

    follow_head(q);
    if ((notes & NOTE_UNDO) && q->timed_revision && !q->is_undoing) {
        if (hold_is_possible(q->to.server)) /* a confirmation may have been lost */
            timer_in(&q->undo_timer, HOLD_POLL_MS);
        else
            begin_undo(q);
    }
    step(q);
}

void change_queue_add(struct change_queue *q, struct change_job *job)
{
    bool is_idle = !q->current && list_is_empty(&q->waiting);

    list_push(&q->waiting, &job->link);
    if (is_idle)
        step(q);
}

void change_queue_cancel(struct change_queue *q, struct change_job *job)
{
    list_remove(&job->link);
    if (q->current != job)
        return;
    change_end(&job->change);
    q->current = NULL;
    timer_in(&q->step_timer, 0);
}

static void start_writing(void *arg)
{
    struct change_queue *q = arg;
    struct err err;

    if (revision_tidy(q->to.server->revisions, &err))
        log_warn("the records of unfinished changes stay until the next change: %s", err.text);
    follow_head(q);
}

static void stop_writing(void *arg)
{
    follow_head(arg);
}

struct change_queue *change_queue_new(const struct change_target *to, struct err *err)
{
    struct change_queue *q = MEM_NEW(struct change_queue);

    q->to = *to;
    q->to.resume = resume;
    q->to.arg = q;
    task_init(&q->task, to->server->loop, run);
    timer_init(&q->step_timer, &q->task, NOTE_STEP);
    timer_init(&q->undo_timer, &q->task, NOTE_UNDO);
    list_init(&q->waiting);
    arena_init(&q->undo_arena);
    q->undo_watch =
        store_watch_open(to->server->store, STR(REVISION_UNDO_KEY), 0, on_undo_row, q, err);
    if (!q->undo_watch) {
        change_queue_free(q);
        return NULL;
    }
    q->job = (struct job){.start = start_writing, .stop = stop_writing, .arg = q};
    jobs_add(&to->server->jobs, &q->job);
    return q;
}

void change_queue_free(struct change_queue *q)
{
    if (!q)
        return;
    jobs_remove(&q->to.server->jobs, &q->job);
    store_watch_close(q->undo_watch);
    if (q->is_undoing)
        change_queue_cancel(q, &q->undo);
    arena_done(&q->undo_arena);
    problem_clear(&q->problem);
    timer_stop(&q->step_timer);
    timer_stop(&q->undo_timer);
    task_forget(&q->task);
    mem_free(q);
}
