/* The shared connections of a worker to another agent (proxy/wire/mux.h).
 *
 * Flow:      a call takes a stream of the connection that has the fewest. Traffic makes a
 *            connection sample its path, and what would delay calls pauses sharing. A bulk stream,
 *            and during a pause any stream that carries data, moves to a connection of its own.
 * Restart:   the old process of a called agent accepts no connections later, so it first asks for
 *            all streams to move. One that is alone on its connection stays there.
 * Limits:    IDLE_MS without a stream; the server limits the age.
 */
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/upstream/pool/upstream_peer.h"
#include "proxy/wire/mux.h"
#include "proxy/wire/silence.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"

enum { N_TIMER = 1 << IO_NOTE_BITS, N_CHANGE = 2 << IO_NOTE_BITS };

#define IDLE_MS           120000
#define MOVES_MAX         16u  /* at a time, from one connection */
#define MOVE_RETRY_MIN_MS 1000 /* after one has failed; doubled each time */
#define MOVE_RETRY_MAX_MS 600000
#define WIDEN_STREAMS     4u /* on each connection, before another worker of the peer gets one */
#define WIDEN_MS          1000

/* One multiplexed connection, and what it takes to make another like it. */
struct carrier {
    struct task task;
    struct timer idle;
    struct reap reap;
    struct list_node link;   /* in its peer's list */
    struct list_node movers; /* struct agent_dial */
    struct agent_peer *peer;
    struct worker *worker;
    struct mux *mux;
    struct tls_context *context;
    struct str sni, labels, peer_cert; /* owned */
    struct addr addr, local;
    struct tcp_probes probes;
    struct path_history path;
    int64_t sampled_ms, moves_after_ms, move_retry_ms;
};

static int64_t now(const struct carrier *c)
{
    return loop_now_ms(c->worker->loop);
}

/* ---- moving streams ---- */

static void on_dialled(struct agent_dial *d)
{
    struct carrier *c = d->owner;

    if (d->is_established && alpn_find(tls_alpn(d->io.tls)).is_multiplexed) {
        (void)io_write_str(&d->io, c->labels.n ? c->labels : STR("\0\0")); /* mux_join notices */
        mux_join(c->mux, d->stream_id, &d->io);
        c->move_retry_ms = 0;
    } else if (now(c) >= c->moves_after_ms) {
        c->move_retry_ms =
            MIN(MAX(2 * c->move_retry_ms, (int64_t)MOVE_RETRY_MIN_MS), (int64_t)MOVE_RETRY_MAX_MS);
        c->moves_after_ms = now(c) + c->move_retry_ms;
    }
    agent_dial_close(d);
}

static bool is_moving(const struct carrier *c, uint32_t id)
{
    for (struct list_node *at = c->movers.next; at != &c->movers; at = at->next) {
        if (CONTAINER(at, struct agent_dial, link)->stream_id == id)
            return true;
    }
    return false;
}

static bool may_move(const struct carrier *c)
{
    return agent_dials_count(&c->movers) < MOVES_MAX && now(c) >= c->moves_after_ms;
}

/* A move that the server asks for is not subject to may_move: there is no later chance, and the
 * server sets the pace. */
static void start_move(void *owner, uint32_t id)
{
    struct carrier *c = owner;
    struct err err;
    struct tls *tls = is_moving(c, id) ? NULL : tls_new(c->context, c->sni, STR_NONE, &err);
    struct agent_dial *d;

    if (!tls)
        return;
    tls_expect(tls, tls_peer_uri(mux_io(c->mux)->tls));
    d = agent_dial_start(c->worker, &c->movers, &c->addr, &c->probes, tls);
    d->on_done = on_dialled;
    d->owner = c;
    d->stream_id = id;
}

/* ---- watching the path ---- */

/* Only calls and traffic cause samples, so an idle connection needs no timer. */
static void sample_path(struct carrier *c)
{
    struct path_sample sample;
    enum path_verdict verdict;

    if (now(c) - c->sampled_ms < PATH_SAMPLE_MS)
        return;
    c->sampled_ms = now(c);
    sample = path_read(mux_io(c->mux));
    c->peer->rtt_us = sample.rtt_us;
    verdict = path_judge(&c->path, &sample);
    if (verdict != PATH_CLEAN)
        peer_pause_sharing(c->peer, path_verdict_text(verdict));
}

/* The last stream of a retired connection has that to itself. */
static void on_traffic(void *owner, struct mux_traffic t)
{
    struct carrier *c = owner;
    struct sharing *sharing = &c->peer->sharing;

    sample_path(c);
    if (t.long_bytes > 0 && !sharing_admits(sharing, t.long_bytes, now(c)))
        peer_pause_sharing(c->peer, "calls are large");
    if ((t.is_bulk || (sharing_is_paused(sharing, now(c)) && mux_stream_count(c->mux) > 1)) &&
        may_move(c))
        start_move(c, t.id);
}

/* ---- connections ---- */

static void free_carrier(struct reap *r)
{
    mem_free(CONTAINER(r, struct carrier, reap));
}

static void carrier_close(struct carrier *c)
{
    mux_report_fault(c->mux, &c->addr);
    agent_dials_close(&c->movers);
    mux_close(c->mux);
    stat_sub(&c->worker->live.carriers, 1);
    timer_stop(&c->idle);
    task_forget(&c->task);
    list_remove(&c->link);
    tls_context_unref(c->context);
    str_free(c->sni);
    str_free(c->labels);
    str_free(c->peer_cert);
    loop_reap(c->task.loop, &c->reap, free_carrier);
}

static void carrier_run(struct task *t, unsigned notes)
{
    struct carrier *c = CONTAINER(t, struct carrier, task);

    if (mux_is_over(c->mux))
        carrier_close(c);
    else if ((notes & N_TIMER) && mux_is_empty(c->mux))
        mux_retire(c->mux);
}

static void on_change(void *owner)
{
    struct carrier *c = owner;

    if (mux_is_over(c->mux))
        task_wake(&c->task, N_CHANGE);
    else
        timer_in(&c->idle, IDLE_MS);
}

static bool has_same_probes(const struct tcp_probes *a, const struct tcp_probes *b)
{
    return a->is_on == b->is_on && a->after_s == b->after_s && a->every_s == b->every_s &&
           a->count == b->count;
}

/* Would a new connection be the same? */
static bool is_current(struct carrier *c, const struct upstream *u, const struct upstream_target *t,
                       const struct transport *transport)
{
    return c->context ==
               transport->id->client[transport_offer(t)][OFFER_MUX][transport->asks_refusal] &&
           str_eq(c->labels, u->labels) && has_same_probes(&c->probes, &t->cluster->probes) &&
           (c->peer_cert.n > 0) == upstream_shows_cert(u->worker) &&
           !tls_is_near_key_limit(mux_io(c->mux)->tls) &&
           loop_wall_ms(u->worker->loop) < tls_peer_not_after_ms(mux_io(c->mux)->tls);
}

struct choice {
    struct carrier *best; /* with the fewest streams; NULL: none takes one */
    bool wants_more;      /* some workers of the peer would have nothing to do for this host */
};

static struct choice choose(struct agent_peer *p, const struct upstream *u,
                            const struct upstream_target *t, const struct transport *transport)
{
    struct carrier *best = NULL;
    size_t usable = 0;

    for (struct list_node *at = p->carriers.next; at != &p->carriers; at = at->next) {
        struct carrier *c = CONTAINER(at, struct carrier, link);

        if (!mux_has_room(c->mux))
            continue;
        if (!is_current(c, u, t, transport)) {
            mux_retire(c->mux);
            continue;
        }
        usable++;
        if (!best || mux_stream_count(c->mux) < mux_stream_count(best->mux))
            best = c;
    }
    if (best)
        sample_path(best);
    if (!best || !mux_has_room(best->mux))
        return (struct choice){0};
    return (struct choice){best,
                           mux_stream_count(best->mux) >= WIDEN_STREAMS &&
                               usable * p->worker->proxy->worker_count < mux_workers(best->mux)};
}

static void open_stream(struct upstream *u, struct carrier *c)
{
    const struct tls *tls = mux_io(c->mux)->tls;

    str_free(u->peer_uri);
    str_free(u->peer_cert);
    u->peer_uri = str_copy(tls_peer_uri(tls));
    u->peer_cert = str_copy(c->peer_cert);
    u->tls_version = tls_version(tls);
    u->tls_cipher = tls_cipher(tls);
    u->local = c->local;
    mux_open(c->mux, &u->io, &u->task, 0);
}

bool carriers_take_stream(struct agent_peer *p, struct upstream *u, const struct upstream_target *t,
                          const struct transport *transport)
{
    struct choice found = choose(p, u, t, transport);

    if (!found.best)
        return false;
    if (found.wants_more && now(found.best) >= p->widening_until_ms) {
        p->widening_until_ms = now(found.best) + WIDEN_MS;
        return false;
    }
    open_stream(u, found.best);
    return true;
}

bool carriers_add(struct agent_peer *p, struct upstream *u, const struct upstream_target *t,
                  const struct transport *transport)
{
    static const struct mux_ops ops = {
        .on_traffic = on_traffic, .on_move_asked = start_move, .on_change = on_change};
    struct carrier *c = MEM_NEW(struct carrier);
    struct choice found = choose(p, u, t, transport);
    struct carrier *earlier = u->is_retry || found.wants_more ? NULL : found.best;

    p->widening_until_ms = 0;
    c->peer = p;
    c->worker = u->worker;
    c->context = tls_context_ref(tls_context_of(u->io.tls));
    c->sni = str_copy(transport->sni);
    c->labels = str_copy(u->labels);
    c->peer_cert = str_copy(u->peer_cert);
    c->addr = u->addr;
    c->probes = t->cluster->probes;
    (void)io_local_addr(&u->io, &c->local); /* else it stays unknown */
    task_init(&c->task, u->worker->loop, carrier_run);
    timer_init(&c->idle, &c->task, N_TIMER);
    list_init(&c->movers);
    list_push(&p->carriers, &c->link);
    stat_add(&u->worker->live.carriers, 1);
    c->mux = mux_client_new(&u->io, &ops, c);
    open_stream(u, earlier ? earlier : c);
    sample_path(c);
    if (earlier || u->worker->draining || sharing_is_paused(&p->sharing, now(c)))
        mux_retire(c->mux);
    return !earlier;
}

/* ---- worker events ---- */

static void each_carrier(struct agent_peer *p, void (*fn)(struct carrier *c))
{
    struct list_node *next;

    for (struct list_node *at = p->carriers.next; at != &p->carriers; at = next) {
        next = at->next;
        fn(CONTAINER(at, struct carrier, link));
    }
}

static void retire(struct carrier *c)
{
    mux_retire(c->mux);
}

static void give_up_if_revoked(struct carrier *c)
{
    if (io_is_revoked(mux_io(c->mux)))
        io_give_up(mux_io(c->mux));
}

/* Its established streams wait for the path to return. */
static void abandon_if_silent(struct carrier *c)
{
    if (io_is_silent(mux_io(c->mux)))
        mux_abandon(c->mux);
}

void carriers_retire(struct agent_peer *p)
{
    each_carrier(p, retire);
}

void carriers_revoke(struct agent_peer *p)
{
    each_carrier(p, give_up_if_revoked);
}

void carriers_sweep(struct agent_peer *p)
{
    each_carrier(p, abandon_if_silent);
}

void carriers_close(struct agent_peer *p)
{
    each_carrier(p, carrier_close);
}
