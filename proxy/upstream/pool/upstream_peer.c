/* How a call travels to another agent: sharing is used only where it wins.
 *
 * A call shares a connection while the path is short and clean and carries only small calls.
 * Otherwise it gets the connection that it would get with `multiplex = off`, or one like it that
 * was kept ready. A kept connection of either kind may have been lost unnoticed, so a call whose
 * answer is overdue also dials a second connection, and takes whichever is first.
 */
#include "proxy/upstream/pool/upstream_peer.h"

#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "proxy/wire/budget.h"
#include "proxy/wire/mux.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"

/* A peer whose kernel acknowledges is probably just busy, and gets so many times as long. */
#define BUSY_PEER_WAITS 4u
#define SECOND_DIALS    16u /* at a time, when memory is small; they may outlive their calls */
#define DOUBT_MS        500 /* of silence, after which a shared connection may be lost */

static struct agent_peer *find_peer(struct worker *w, const struct transport *transport)
{
    return map_get(&upstream_slot(w)->agent_peers, transport->key);
}

static struct agent_peer *peer_of(struct upstream *u, const struct transport *transport)
{
    struct agent_peer *p = find_peer(u->worker, transport);

    if (p)
        return p;
    p = MEM_NEW(struct agent_peer);
    p->worker = u->worker;
    p->addr = u->addr;
    p->called_ms = loop_now_ms(u->worker->loop);
    list_init(&p->carriers);
    list_init(&p->ready);
    list_init(&p->second_dials);
    map_put(&upstream_slot(u->worker)->agent_peers, transport->key, p);
    return p;
}

void peer_pause_sharing(struct agent_peer *p, const char *why)
{
    int64_t now_ms = loop_now_ms(p->worker->loop);
    bool was_paused = sharing_is_paused(&p->sharing, now_ms);
    char text[ADDR_TEXT_MAX];

    sharing_pause(&p->sharing, now_ms);
    if (was_paused)
        return;
    carriers_retire(p);
    stat_add(&p->worker->live.sharing_pauses, 1);
    log_debug("calls to %s get connections of their own for %d s: %s", addr_format(&p->addr, text),
              (int)(p->sharing.pause_ms / 1000), why);
}

/* ---- the choice ---- */

/* A stream has no source address or port of its own. Nor has a connection that is kept ready. */
static bool can_share(const struct upstream_target *t)
{
    const struct cluster *c = t->cluster;
    const struct endpoint *e = t->endpoint;

    return t->protocol != UPSTREAM_HTTP2 && c->tls != CLUSTER_TLS_ORIGINATE && e && e->is_mesh &&
           !e->is_mixed && !e->is_floating && !e->socket.n && !e->sni.n && !e->relayed_to.n &&
           c->balance != BALANCE_DIALLED && !c->keeps_clients_apart && !c->forward_to.n &&
           !t->shown.family && !t->tunnel_request.n && !transport_has_header(t) &&
           (t->protocol != UPSTREAM_TCP ||
            (!callers_is_reserved(&t->source) && !addr_eq(&t->addr, &t->destination)));
}

static void take_connection(struct upstream *u, struct agent_dial *d)
{
    io_move(&u->io, &d->io, &u->task, 0);
    agent_dial_close(d);
}

/* A short connect timeout must leave time for the second connection. */
static void await_answer(struct upstream *u, uint32_t rtt_us)
{
    int64_t left_ms = u->timer.at_ms - loop_now_ms(u->worker->loop);

    u->kept.heard_bytes = io_carrier(&u->io)->bytes_in;
    timer_in(&u->kept.overdue, MAX(MIN(path_overdue_ms(rtt_us), left_ms / 4), (int64_t)1));
}

static bool take_ready(struct agent_peer *p, struct upstream *u, const struct upstream_target *t,
                       const struct transport *transport)
{
    bool is_wanted = t->protocol == UPSTREAM_TCP && sharing_wants_ready(&p->sharing);
    struct agent_dial *d = is_wanted ? ready_take(p, t, transport) : NULL;

    if (!d)
        return false;
    take_connection(u, d);
    (void)io_write_str(&u->io, STR(ALPN_READY_BYTE)); /* a dead io shows in what follows */
    task_wake(&u->task, IO_NOTE_READ);
    await_answer(u, path_read(&u->io).rtt_us);
    return true;
}

enum upstream_state peer_choose(struct upstream *u, const struct upstream_target *t,
                                const struct transport *transport)
{
    struct worker *w = u->worker;
    int64_t now_ms = loop_now_ms(w->loop);
    struct agent_peer *p;

    if (!w->proxy->multiplexes || w->draining || !transport->is_tls || !can_share(t))
        return UPSTREAM_CONNECT;
    p = find_peer(w, transport);
    if (p && now_ms < p->declined_until_ms)
        return UPSTREAM_CONNECT;
    if (p && carriers_take_stream(p, u, t, transport)) {
        u->offers_mux = true; /* if the stream is refused */
        await_answer(u, p->rtt_us);
        return UPSTREAM_STREAM;
    }
    /* A gateway would send all streams to one instance. */
    u->is_unshared = t->endpoint->is_gateway || (p && sharing_is_paused(&p->sharing, now_ms));
    u->offers_mux = !u->is_unshared;
    return p && u->is_unshared && take_ready(p, u, t, transport) ? UPSTREAM_CONFIRM
                                                                 : UPSTREAM_CONNECT;
}

bool peer_note_handshake(struct upstream *u, const struct upstream_target *t,
                         const struct transport *transport)
{
    struct agent_peer *p = peer_of(u, transport);
    bool is_multiplexed = alpn_find(tls_alpn(u->io.tls)).is_multiplexed;
    uint32_t rtt_us = path_read(&u->io).least_rtt_us;

    sharing_note_rtt(&p->sharing, rtt_us, loop_now_ms(u->worker->loop));
    if (is_multiplexed) {
        u->is_first_stream = carriers_add(p, u, t, transport);
        if (!u->is_first_stream)
            await_answer(u, p->rtt_us);
    } else if (u->offers_mux) {
        p->declined_until_ms = loop_now_ms(u->worker->loop) + PEER_DECLINED_MS;
    } else if (rtt_us > PATH_SHORT_US && !t->endpoint->is_gateway) {
        peer_pause_sharing(p, path_verdict_text(PATH_LONG));
    }
    return is_multiplexed;
}

/* ---- an answer that is overdue ---- */

bool peer_is_overdue(struct upstream *u)
{
    const struct io *socket = io_carrier(&u->io);
    struct path_sample path = path_read(socket);
    struct mux *m = mux_of(&u->io);
    bool is_silent = socket->bytes_in == u->kept.heard_bytes;

    u->kept.waits++;
    if ((is_silent && (path.has_unacknowledged || u->kept.waits >= BUSY_PEER_WAITS)) ||
        (m && !mux_has_room(m)))
        return true;
    await_answer(u, path.rtt_us);
    return false;
}

/* The kernel keeps the least round trip of an open connection for minutes, so only a new one shows
 * at once that the path has become long. */
static void on_late_second(struct agent_dial *d)
{
    if (d->is_established && path_read(&d->io).least_rtt_us > PATH_SHORT_US)
        peer_pause_sharing(d->peer, path_verdict_text(PATH_LONG));
    agent_dial_close(d);
}

static void on_second(struct agent_dial *d)
{
    struct upstream *u = d->owner;

    if (d->is_established) {
        agent_dial_hold(d);
    } else {
        u->kept.second = NULL;
        u->kept.has_second_failed = true;
    }
    task_wake(&u->task, IO_NOTE_WRITE);
}

void peer_dial_second(struct upstream *u, const struct upstream_target *t,
                      const struct transport *transport)
{
    struct agent_peer *p = peer_of(u, transport);
    struct tls *tls;

    if (budget_is_small() && agent_dials_count(&p->second_dials) >= SECOND_DIALS) {
        await_answer(u, p->rtt_us);
        return;
    }
    tls = transport_new_tls(u->worker, t, transport, OFFER_NOTHING);
    if (!tls)
        return;
    u->kept.second =
        agent_dial_start(u->worker, &p->second_dials, &u->addr, &t->cluster->probes, tls);
    u->kept.second->peer = p;
    u->kept.second->on_done = on_second;
    u->kept.second->owner = u;
}

bool peer_has_second(const struct upstream *u)
{
    return u->kept.second && u->kept.second->is_established;
}

/* What has lost one kept connection has probably lost the others. */
void peer_take_second(struct upstream *u, const struct transport *transport)
{
    struct agent_peer *p = peer_of(u, transport);

    io_close(&u->io);
    take_connection(u, u->kept.second);
    u->kept.second = NULL;
    u->offers_mux = false;
    u->is_unshared = true;
    agent_dials_close(&p->ready);
    peer_pause_sharing(p, "a kept connection did not answer");
}

/* A handshake under way is finished, for the other agent would log it as a failure. */
void peer_end_wait(struct upstream *u)
{
    struct agent_dial *d = u->kept.second;

    timer_stop(&u->kept.overdue);
    u->kept.second = NULL;
    u->kept.has_second_failed = u->kept.is_due = false;
    if (d && d->is_established)
        agent_dial_close(d);
    else if (d)
        d->on_done = on_late_second;
}

bool peer_doubts(const struct upstream *u)
{
    const struct io *io = &u->codec->io;

    return loop_now_ms(u->worker->loop) - u->opened_ms >= DOUBT_MS && mux_of(io) &&
           path_read(io_carrier(io)).silent_ms >= DOUBT_MS;
}

void peer_stream_timed_out(struct upstream *u)
{
    struct mux *m = mux_of(&u->io);

    if (m)
        mux_retire(m);
}

/* ---- worker events ---- */

static bool is_forgotten(const struct agent_peer *p)
{
    int64_t now_ms = loop_now_ms(p->worker->loop);

    return list_is_empty(&p->carriers) && list_is_empty(&p->ready) &&
           list_is_empty(&p->second_dials) && p->declined_until_ms <= now_ms &&
           sharing_is_forgotten(&p->sharing, now_ms);
}

static void each_peer(struct worker *w, void (*fn)(struct agent_peer *p))
{
    struct map *peers = &upstream_slot(w)->agent_peers;
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(peers, &i));) {
        fn(e->value);
        if (is_forgotten(e->value))
            mem_free(map_del(peers, e->key));
    }
}

static void drain(struct agent_peer *p)
{
    carriers_retire(p);
    agent_dials_close(&p->ready);
}

/* The upstreams have been closed, so no second connection has an owner. */
static void close_all(struct agent_peer *p)
{
    carriers_close(p);
    agent_dials_close(&p->ready);
    agent_dials_close(&p->second_dials);
}

void peers_drain(struct worker *w)
{
    each_peer(w, drain);
}

void peers_revoke(struct worker *w)
{
    each_peer(w, carriers_revoke);
}

void peers_sweep(struct worker *w)
{
    each_peer(w, carriers_sweep);
}

void peers_close(struct worker *w)
{
    each_peer(w, close_all);
}

void peers_done(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&upstream_slot(w)->agent_peers, &i));)
        mem_free(e->value);
    map_done(&upstream_slot(w)->agent_peers);
}
