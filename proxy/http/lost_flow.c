#include "proxy/http/lost_flow.h"

#include "mesh/base/mem.h"
#include "proxy/http/exchange.h"
#include "proxy/wire/path.h"
#include "proxy/wire/silence.h"

enum { N_TIMER = 1, N_PROBE = 2 };

#define FIRST_LOOK_MS    300 /* Linux retransmits after 200 ms at the earliest */
#define LOOK_MS          50  /* at first; a tenth of the time waited later on */
#define FURTHER_TIMEOUTS 3u
#define DOUBT_MS         1000 /* of silence; the kernel sends no keep-alive probe sooner */
#define KERNEL_TIMER_MS  10

/* ---- before the request is sent ---- */

/* A shared connection is confirmed by a new stream instead (upstream_peer.c). */
static bool needs_confirmation(const struct attempt *a)
{
    const struct upstream_wait *w = &a->wait;
    const struct codec *client = a->exchange->down->codec;
    const struct endpoint *e = w->target.endpoint;

    return w->target.cannot_repeat && w->reused && w->up && e && e->is_mesh && !e->is_local &&
           client->requests <= client->streams && !w->up->codec->io.stream &&
           path_read(&w->up->codec->io).silent_ms >= DOUBT_MS;
}

static void end_confirmation(struct attempt *a)
{
    struct lost_flow *f = &a->lost_flow;

    if (f->confirmation != CONFIRMATION_AWAITED)
        return;
    f->confirmation = CONFIRMATION_OVER;
    timer_stop(&f->confirmation_timer);
    if (a->wait.up)
        io_keepalive_restore(&a->wait.up->codec->io, f->probe_after_s);
}

/* What has lost one pooled connection has probably lost the others. */
static void replace_connection(struct attempt *a)
{
    struct upstream_target target = a->wait.target;

    if (a->wait.up) {
        upstream_cancel(&a->wait);
        pool_close_older(a->wait.pool, a->lost_flow.asked_ms);
    }
    target.fresh = true;
    upstream_get(a->worker, &a->wait, &a->exchange->task, EXCHANGE_NOTE_UPSTREAM, &target);
}

/* There is no event for the answer to a probe. */
bool lost_flow_delays(struct attempt *a)
{
    struct lost_flow *f = &a->lost_flow;
    int64_t now_ms = loop_now_ms(a->worker->loop);
    struct path_sample path;

    if (f->confirmation == CONFIRMATION_NONE && needs_confirmation(a)) {
        f->confirmation = CONFIRMATION_AWAITED;
        f->asked_ms = now_ms;
        f->probe_after_s = io_keepalive_probe_now(&a->wait.up->codec->io);
        timer_init(&f->confirmation_timer, &a->exchange->task, EXCHANGE_NOTE_GO);
    }
    if (f->confirmation != CONFIRMATION_AWAITED)
        return false;
    if (a->wait.up) {
        path = path_read(&a->wait.up->codec->io);
        if (path.silent_ms < DOUBT_MS) {
            end_confirmation(a);
            return false;
        }
        if (now_ms - f->asked_ms < path_overdue_ms(path.rtt_us) + KERNEL_TIMER_MS) {
            timer_in(&f->confirmation_timer, 1 + path.rtt_us / 16000);
            return true;
        }
    }
    end_confirmation(a);
    replace_connection(a);
    return true;
}

/* ---- after it was sent ---- */

static void end_probe(struct lost_flow *f)
{
    if (!f->probe)
        return;
    upstream_cancel(f->probe); /* a connection that was made stays in the pool */
    mem_free(f->probe);
    f->probe = NULL;
}

/* Has a connection been established since the doubt arose? If not, see that one is tried. */
static bool does_path_work(struct attempt *a)
{
    struct lost_flow *f = &a->lost_flow;
    struct upstream_target target = a->wait.target;

    if (pool_established_ms(a->wait.pool) >= f->doubted_ms)
        return true;
    if (!f->probe && pool_take_probe(a->wait.pool, loop_now_ms(a->worker->loop))) {
        target.fresh = true;
        f->probe = MEM_NEW(struct upstream_wait);
        upstream_get(a->worker, f->probe, &f->task, N_PROBE, &target);
    }
    return false;
}

static void examine(struct attempt *a, unsigned timeouts, int64_t now_ms)
{
    struct lost_flow *f = &a->lost_flow;

    if (f->timeouts_then > 0 && timeouts >= f->timeouts_then + FURTHER_TIMEOUTS &&
        !f->is_last_doubt) {
        f->is_last_doubt = true;
        f->doubted_ms = now_ms;
    }
    if (!does_path_work(a))
        return;
    if (f->timeouts_then == 0) {
        f->timeouts_then = timeouts;
        pool_close_older(a->wait.pool, f->sent_ms);
    }
    if (f->is_last_doubt)
        io_give_up(&a->stream->codec->io);
    a->is_silent = true;
    task_wake(&a->exchange->task, EXCHANGE_NOTE_GO);
}

static void run(struct task *t, unsigned notes)
{
    struct attempt *a = CONTAINER(t, struct attempt, lost_flow.task);
    struct lost_flow *f = &a->lost_flow;
    int64_t now_ms = loop_now_ms(t->loop), waited_ms = now_ms - f->sent_ms;
    struct path_sample path = {0};

    if (notes & N_PROBE)
        end_probe(f);
    if (!a->is_answered && a->stream->codec != &codec_dead)
        path = path_read(io_carrier(&a->stream->codec->io));
    /* An acknowledgement may have been in flight when the request was sent. */
    if (!path.has_unacknowledged || path.silent_ms + path_overdue_ms(path.rtt_us) < waited_ms) {
        lost_flow_stop(a);
        return;
    }
    if (path.timeouts > 0)
        examine(a, path.timeouts, now_ms);
    timer_in(&f->timer, MAX((int64_t)LOOK_MS, waited_ms / 10));
}

void lost_flow_watch(struct attempt *a)
{
    struct lost_flow *f = &a->lost_flow;

    if (a->wait.target.cluster->kind == CLUSTER_LOCAL)
        return;
    f->sent_ms = loop_now_ms(a->worker->loop);
    f->doubted_ms = f->sent_ms + FIRST_LOOK_MS;
    task_init(&f->task, a->worker->loop, run);
    timer_init(&f->timer, &f->task, N_TIMER);
    timer_in(&f->timer, FIRST_LOOK_MS);
}

void lost_flow_stop(struct attempt *a)
{
    struct lost_flow *f = &a->lost_flow;

    end_confirmation(a);
    if (!f->task.loop)
        return;
    end_probe(f);
    timer_stop(&f->timer);
    task_forget(&f->task);
}
