/* The multiplexed connections of a worker to other agents (proxy/wire/mux.h).
 *
 * Flow:      an upstream takes a stream of a connection that has its transport key, so connections
 *            are never shared between identities or services. If there is none, it connects and
 *            offers to multiplex; the connection is then kept here. A peer that declines is not
 *            asked again for a while. A bulk stream gets a connection of its own.
 * Limits:    IDLE_MS without a stream; the server limits the age.
 */
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/mux.h"
#include "proxy/wire/silence.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"

enum { N_TIMER = 1 << IO_NOTE_BITS, N_CHANGE = 2 << IO_NOTE_BITS };

#define IDLE_MS     120000
#define DECLINED_MS 600000

/* What is known under one transport key. */
struct mux_peer {
    struct list_node carriers;
    int64_t declined_until_ms;
};

/* One multiplexed connection, and what it takes to make another like it. */
struct carrier {
    struct task task;
    struct timer idle;
    struct reap reap;
    struct list_node link;   /* in its peer's list */
    struct list_node movers; /* its struct mover */
    struct worker *worker;
    struct mux *mux;
    struct tls_context *context;
    struct str sni, labels, peer_cert; /* owned */
    struct addr addr, local;
    struct tcp_probes probes;
};

/* The connection for a bulk stream, until it is established. */
struct mover {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node link;
    struct carrier *carrier;
    struct io io;
    uint32_t id;
};

/* ---- bulk streams ---- */

static void free_mover(struct reap *r)
{
    mem_free(CONTAINER(r, struct mover, reap));
}

static void mover_close(struct mover *v)
{
    io_close(&v->io);
    timer_stop(&v->timer);
    task_forget(&v->task);
    list_remove(&v->link);
    loop_reap(v->task.loop, &v->reap, free_mover);
}

static void mover_run(struct task *t, unsigned notes)
{
    struct mover *v = CONTAINER(t, struct mover, task);
    struct carrier *c = v->carrier;
    enum io_step step = notes & N_TIMER ? IO_FAILED : io_connected(&v->io);

    if (step == IO_OK)
        step = io_handshake(&v->io);
    if (step == IO_AGAIN)
        return;
    if (step == IO_OK && alpn_find(tls_alpn(v->io.tls)).is_multiplexed) {
        stat_add(tls_is_resumed(v->io.tls) ? &c->worker->live.handshakes_resumed
                                           : &c->worker->live.handshakes_full,
                 1);
        (void)io_write_str(&v->io, c->labels.n ? c->labels : STR("\0\0")); /* mux_join notices */
        mux_join(c->mux, v->id, &v->io);
    }
    mover_close(v);
}

static void start_move(struct carrier *c, uint32_t id)
{
    struct worker *w = c->worker;
    struct err err;
    struct tls *tls = tls_new(c->context, c->sni, STR_NONE, &err);
    struct mover *v;
    int error, fd;

    if (!tls)
        return;
    v = MEM_NEW(struct mover);
    v->carrier = c;
    v->id = id;
    list_push(&c->movers, &v->link);
    task_init(&v->task, w->loop, mover_run);
    timer_init(&v->timer, &v->task, N_TIMER);
    timer_in(&v->timer, LIMIT_CONNECT_MS);
    fd = callers_dial_out(&w->proxy->callers, &(struct addr){0}, false, &c->addr, w->proxy->mark,
                          &error);
    (void)io_connecting(&v->io, &v->task, 0, fd, error); /* asked for in mover_run */
    limits_probe(&v->io, &c->probes, &c->addr);
    tls_expect(tls, tls_peer_uri(mux_io(c->mux)->tls));
    io_start_tls(&v->io, tls, NULL);
    task_wake(&v->task, IO_NOTE_WRITE);
}

static void on_traffic(void *owner, struct mux_traffic t)
{
    if (t.is_bulk && t.long_bytes > 0)
        start_move(owner, t.id);
}

/* ---- connections ---- */

static void free_carrier(struct reap *r)
{
    mem_free(CONTAINER(r, struct carrier, reap));
}

static void carrier_close(struct carrier *c)
{
    mux_report_fault(c->mux, &c->addr);
    while (!list_is_empty(&c->movers))
        mover_close(CONTAINER(c->movers.next, struct mover, link));
    mux_close(c->mux);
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

static struct mux_peer *peer_of(struct worker *w, struct str key)
{
    struct mux_peer *p = map_get(&upstream_slot(w)->mux_peers, key);

    if (p)
        return p;
    p = MEM_NEW(struct mux_peer);
    list_init(&p->carriers);
    map_put(&upstream_slot(w)->mux_peers, key, p);
    return p;
}

static bool has_same_probes(const struct tcp_probes *a, const struct tcp_probes *b)
{
    return a->is_on == b->is_on && a->after_s == b->after_s && a->every_s == b->every_s &&
           a->count == b->count;
}

/* Retires those that a new connection would differ from. */
static struct carrier *find_carrier(const struct upstream *u, const struct upstream_target *t,
                                    const struct transport *transport)
{
    struct mux_peer *p = map_get(&upstream_slot(u->worker)->mux_peers, transport->key);

    for (struct list_node *at = p ? p->carriers.next : NULL; p && at != &p->carriers;
         at = at->next) {
        struct carrier *c = CONTAINER(at, struct carrier, link);
        struct io *io = mux_io(c->mux);

        if (!mux_has_room(c->mux))
            continue;
        if (c->context == transport->id->multiplexed[t->protocol] && str_eq(c->labels, u->labels) &&
            has_same_probes(&c->probes, &t->cluster->probes) &&
            (c->peer_cert.n > 0) == upstream_shows_cert(u->worker) &&
            loop_wall_ms(u->worker->loop) < tls_peer_not_after_ms(io->tls))
            return c;
        mux_retire(c->mux);
    }
    return NULL;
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

/* ---- for upstream.c ---- */

/* A stream has no source address or port of its own, and a gateway would not balance streams. */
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

bool upstream_may_multiplex(const struct upstream *u, const struct upstream_target *t,
                            const struct transport *transport)
{
    struct worker *w = u->worker;
    const struct mux_peer *p;

    if (!w->proxy->multiplexes || w->draining || !transport->is_tls || !can_share(t))
        return false;
    p = map_get(&upstream_slot(w)->mux_peers, transport->key);
    return !p || p->declined_until_ms <= loop_now_ms(w->loop);
}

bool upstream_take_stream(struct upstream *u, const struct upstream_target *t,
                          const struct transport *transport)
{
    struct carrier *c = find_carrier(u, t, transport);

    if (c)
        open_stream(u, c);
    return c != NULL;
}

void upstream_note_declined(struct upstream *u, const struct transport *transport)
{
    peer_of(u->worker, transport->key)->declined_until_ms =
        loop_now_ms(u->worker->loop) + DECLINED_MS;
}

bool upstream_multiplex(struct upstream *u, const struct upstream_target *t,
                        const struct transport *transport)
{
    static const struct mux_ops ops = {.on_traffic = on_traffic, .on_change = on_change};
    struct carrier *c = MEM_NEW(struct carrier);
    struct carrier *earlier = u->is_retry ? NULL : find_carrier(u, t, transport);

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
    list_push(&peer_of(u->worker, transport->key)->carriers, &c->link);
    c->mux = mux_client_new(&u->io, &ops, c);
    open_stream(u, earlier ? earlier : c);
    if (earlier || u->worker->draining)
        mux_retire(c->mux);
    return !earlier;
}

void upstream_stream_timed_out(struct upstream *u)
{
    struct mux *m = mux_of(&u->io);

    if (m)
        mux_retire(m);
}

/* ---- worker events ---- */

/* Calls `fn` for each connection, and forgets peers of which nothing is known any more. */
static void each_carrier(struct worker *w, void (*fn)(struct carrier *c))
{
    struct map *peers = &upstream_slot(w)->mux_peers;
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(peers, &i));) {
        struct mux_peer *p = e->value;
        struct list_node *next;

        for (struct list_node *at = p->carriers.next; at != &p->carriers; at = next) {
            next = at->next;
            fn(CONTAINER(at, struct carrier, link));
        }
        if (list_is_empty(&p->carriers) && p->declined_until_ms <= loop_now_ms(w->loop))
            mem_free(map_del(peers, e->key));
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

static void give_up_if_silent(struct carrier *c)
{
    if ((!mux_is_empty(c->mux) || !mux_has_room(c->mux)) && io_is_silent(mux_io(c->mux)))
        io_give_up(mux_io(c->mux));
}

void muxes_retire(struct worker *w)
{
    each_carrier(w, retire);
}

void muxes_revoke(struct worker *w)
{
    each_carrier(w, give_up_if_revoked);
}

void muxes_sweep(struct worker *w)
{
    each_carrier(w, give_up_if_silent);
}

void muxes_close(struct worker *w)
{
    each_carrier(w, carrier_close);
}

void muxes_done(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&upstream_slot(w)->mux_peers, &i));)
        mem_free(e->value);
    map_done(&upstream_slot(w)->mux_peers);
}
