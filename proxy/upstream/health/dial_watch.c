#include "proxy/upstream/health/dial_watch.h"

#include "proxy/wire/unacknowledged.h"

#define LATE_MS        250
#define LATE_HASHED_MS 1250 /* one lost SYN must not move the keys of a hash */
#define STUCK_MS       1000 /* the host acknowledges, but the handshake does not end */
#define GIVEN_UP_MS    40   /* the least wait from which a call that is given up shows anything */
#define USUAL_FACTOR   2    /* times the usual time to connect */
#define SENT_LOOKS_MS  1000 /* a request is watched for so long after it was late */

static struct worker *worker_of(const struct dial_watch *d)
{
    return d->wait->worker;
}

static int64_t waited_ms(const struct dial_watch *d)
{
    return loop_now_ms(d->task.loop) - d->began_ms;
}

static int64_t usual_ms(const struct dial_watch *d)
{
    return (int64_t)RELAXED_GET(d->to->block->reach.connect_ms);
}

static bool is_hashed(const struct dial_watch *d)
{
    return d->wait->target.cluster->balance == BALANCE_HASH;
}

static int64_t patience_ms(const struct dial_watch *d)
{
    return MAX(is_hashed(d) ? LATE_HASHED_MS : LATE_MS, USUAL_FACTOR * usual_ms(d));
}

/* The connection that is being set up with the endpoint itself, or NULL. */
static const struct upstream *dialling(const struct dial_watch *d)
{
    const struct upstream *u = d->stream || d->wait->done ? NULL : d->wait->up;

    return u && u->state < UPSTREAM_ASK ? u : NULL;
}

/* The io on which the call waits, or NULL. */
static const struct io *awaited_io(const struct dial_watch *d)
{
    const struct stream *s = d->stream;
    const struct upstream *u = dialling(d);

    if (u)
        return &u->io;
    return s && !s->in_has_head && s->reset == STREAM_RESET_NONE ? &s->codec->io : NULL;
}

/* A request may have waited in the queue of the cluster before its dial began. */
static bool mark_if_unacknowledged(const struct dial_watch *d, int64_t least_ms)
{
    const struct upstream *u = dialling(d);
    const struct io *io = awaited_io(d);
    int64_t now_ms = loop_now_ms(d->task.loop), ms = u ? now_ms - u->began_ms : waited_ms(d);

    if (!io || ms < least_ms || !io_is_unacknowledged(io, ms))
        return false;
    unreachable_mark(worker_of(d)->proxy->clusters, d->to->block, now_ms);
    return true;
}

static bool has_better_endpoint(const struct dial_watch *d)
{
    const struct cluster *c = d->wait->target.cluster;
    struct cluster_view *v = worker_view(worker_of(d), c);

    endpoint_uses_refresh(v, c, v->now_ms);
    for (size_t i = 0; v->set && i < v->set->count; i++) {
        const struct endpoint_block *b = v->blocks[i];

        if (b != d->to->block && v->use[i] == ENDPOINT_USED &&
            !endpoint_causes_in(v, i, CAUSES_UNREACHABLE | CAUSE_REFUSING, v->now_ms))
            return true;
    }
    return false;
}

/* An agent or a server that hangs. Only the first dial of a call is given up for this, because
 * handshakes are also slow when all endpoints are overloaded. */
static bool mark_if_stuck(const struct dial_watch *d)
{
    const struct upstream *u = dialling(d);
    int64_t now_ms = loop_now_ms(d->task.loop);

    if (!u || d->moves > 0 || now_ms - u->began_ms < STUCK_MS - LATE_MS + patience_ms(d))
        return false;
    endpoint_connect_failed(u->view, &u->addr, now_ms);
    return true;
}

static void end_watch(struct dial_watch *d)
{
    timer_stop(&d->timer);
    task_forget(&d->task);
    d->to = NULL;
}

/* Has the host ignored a probe since the request marked it? The first call starts that probe. */
static bool is_probe_late(struct dial_watch *d)
{
    struct cluster_view *v;

    if (d->marked_ms)
        return RELAXED_GET(d->to->block->reach.since_ms) <= d->marked_ms;
    v = worker_view(worker_of(d), d->wait->target.cluster);
    d->marked_ms = v->now_ms;
    probes_start(worker_of(d), v);
    return false;
}

static void run(struct task *t, unsigned notes)
{
    struct dial_watch *d = CONTAINER(t, struct dial_watch, task);
    bool is_lost = mark_if_unacknowledged(d, patience_ms(d)) || mark_if_stuck(d);

    (void)notes; /* only the timer */
    if (is_lost)
        (void)withdrawn_probe(worker_of(d), d->wait->target.cluster, d->wait->target.identity,
                              NULL); /* its result shows at the next look */
    if (is_lost && (!d->stream || is_probe_late(d)) && d->move && d->moves < DIAL_MOVES_MAX &&
        has_better_endpoint(d)) {
        d->moves++;
        end_watch(d);
        d->move(d);
    } else if (!d->stream || (awaited_io(d) && waited_ms(d) < patience_ms(d) + SENT_LOOKS_MS)) {
        timer_in(&d->timer, MAX(LATE_MS, USUAL_FACTOR * usual_ms(d)));
    }
}

void dial_watch_start(struct dial_watch *d, const struct picked *to, struct upstream_wait *wait,
                      dial_move_fn *move)
{
    if (d->to)
        end_watch(d);
    if (!to->is_watched)
        return;
    d->to = to;
    d->wait = wait;
    d->stream = NULL;
    d->move = move;
    d->began_ms = loop_now_ms(wait->worker->loop);
    task_init(&d->task, wait->worker->loop, run);
    timer_init(&d->timer, &d->task, 1);
    timer_in(&d->timer, patience_ms(d));
}

/* The usual time falls at once and rises slowly, because a lost packet makes one dial long. */
static void note_connect_time(const struct dial_watch *d)
{
    int64_t ms = MIN(MAX(waited_ms(d), 1), STUCK_MS), usual = usual_ms(d);

    if (usual > 0 && ms > usual)
        ms = usual + (ms - usual + 3) / 4;
    RELAXED_SET(d->to->block->reach.connect_ms, (unsigned)ms);
}

void dial_watch_connected(struct dial_watch *d, const struct stream *stream)
{
    int64_t now_ms;

    if (!d->to)
        return;
    now_ms = loop_now_ms(d->task.loop);
    if (!d->wait->reused) {
        note_connect_time(d);
        unreachable_clear(worker_of(d)->proxy->clusters, d->to->block, now_ms);
    }
    d->stream = stream;
    d->began_ms = now_ms;
    if (!stream)
        end_watch(d);
}

void dial_watch_stop(struct dial_watch *d)
{
    if (!d->to)
        return;
    if (waited_ms(d) >= GIVEN_UP_MS && !is_hashed(d))
        (void)mark_if_unacknowledged(d, MAX(GIVEN_UP_MS, USUAL_FACTOR * usual_ms(d)));
    end_watch(d);
}
