#include "proxy/downstream/conn_parts.h"

#include <errno.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "pki/creds.h"
#include "proxy/auth/authorize.h"
#include "proxy/downstream/relay.h"
#include "proxy/downstream/shares.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/http/admit.h"
#include "proxy/http/connection_login.h"
#include "proxy/http/exchange.h"
#include "proxy/upstream/predial.h"
#include "proxy/worker/draining.h"

typedef enum conn_state step_fn(struct conn *c);

static step_fn on_extend, on_http, on_tunnel, on_flush, on_closed;

#define TO(state) BIT(CONN_##state)

#define ALERT_MS  1000  /* for a client to read why it is refused, and close */
#define READY_MS  90000 /* longer than the client keeps it */
#define QUEUE_MS  250   /* for other connections to end or free memory */
#define EXTEND_MS 30000 /* for modules to let a connection go on */
/* then it takes no further stream, so that firewalls and balancers see the caller again */
#define MUX_AGE_MS 600000

/* clang-format off */
static const struct {
    const char *name;
    step_fn *step;
    unsigned to;
    int64_t limit_ms; /* 0: the codec or tunnel has its own deadlines */
} steps[CONN_STATES] = {
    [CONN_ACCEPT]    = {"accept",    conn_on_accept,    TO(HEADER) | TO(QUEUE) | TO(PARK) | TO(HANDSHAKE) | TO(SNIFF) | TO(HTTP) | TO(TUNNEL) | TO(CLOSED), 0},
    [CONN_HEADER]    = {"header",    conn_on_header,    TO(ACCEPT) | TO(CLOSED),                          LIMIT_SNIFF_MS},
    [CONN_QUEUE]     = {"queue",     conn_on_queue,     TO(ACCEPT) | TO(CLOSED),                          QUEUE_MS},
    [CONN_PARK]      = {"park",      conn_on_park,      TO(ACCEPT) | TO(CLOSED),                          LIMIT_PENDING_MS},
    [CONN_SNIFF]     = {"sniff",     conn_on_sniff,     TO(ACCEPT) | TO(QUEUE) | TO(PARK) | TO(ALERT) | TO(HANDSHAKE) | TO(HTTP) | TO(TUNNEL) | TO(CLOSED), LIMIT_SNIFF_MS},
    [CONN_ALERT]     = {"alert",     conn_on_alert,     TO(CLOSED),                                       ALERT_MS},
    [CONN_HANDSHAKE] = {"handshake", conn_on_handshake, TO(ALERT) | TO(READY) | TO(LABELS) | TO(SNIFF) | TO(HTTP) | TO(TUNNEL) | TO(CLOSED), LIMIT_HANDSHAKE_MS},
    [CONN_READY]     = {"ready",     conn_on_ready,     TO(LABELS) | TO(CLOSED),                          READY_MS},
    [CONN_LABELS]    = {"labels",    conn_on_labels,    TO(SNIFF) | TO(HTTP) | TO(TUNNEL) | TO(MUX) | TO(CLOSED), LIMIT_HANDSHAKE_MS},
    [CONN_EXTEND]    = {"extend",    on_extend,         TO(HTTP) | TO(TUNNEL) | TO(CLOSED),               EXTEND_MS},
    [CONN_HTTP]      = {"http",      on_http,           TO(TUNNEL) | TO(FLUSH) | TO(CLOSED),              0},
    [CONN_TUNNEL]    = {"tunnel",    on_tunnel,         TO(SNIFF) | TO(HTTP) | TO(FLUSH) | TO(CLOSED),    0},
    [CONN_MUX]       = {"mux",       conn_on_mux,       TO(CLOSED),                                       MUX_AGE_MS},
    [CONN_FLUSH]     = {"flush",     on_flush,          TO(CLOSED),                                       LIMIT_WRITE_STALL_MS},
    [CONN_CLOSED]    = {"closed",    on_closed,         0,                                                0},
};
/* clang-format on */

enum conn_state conn_end(struct conn *c, enum outcome why)
{
    if (c->outcome == OUTCOME_NONE)
        c->outcome = why;
    return CONN_CLOSED;
}

enum conn_state conn_refuse(struct conn *c, enum outcome why)
{
    if (why == OUTCOME_STRICT_PLAINTEXT)
        stat_add(&c->client.worker->live.strict_refused, 1);
    io_reset(c->io);
    return conn_end(c, why);
}

/* ---- modules that see its bytes ---- */

static struct stream_info info_of(struct conn *c)
{
    return (struct stream_info){.client = &c->client.info,
                                .rules = c->snap->root,
                                .listener = c->client.info.listener,
                                .started_ms = c->started_ms,
                                .started_wall_ms = c->started_wall_ms,
                                .grpc_status = -1};
}

bool conn_is_authorized(struct conn *c, const struct listener *l)
{
    struct stream_info info = info_of(c);
    struct arena arena;
    bool is_allowed;

    arena_init(&arena);
    info.arena = &arena;
    info.listener = l;
    is_allowed = authorize(l->policies, l->policy_count, &info, NULL, NULL);
    arena_done(&arena);
    return is_allowed;
}

/* Insert CONN_EXTEND before a codec or a tunnel, unless the policies are about to refuse the
 * connection. */
static enum conn_state by_relay(struct conn *c, enum conn_state next)
{
    const struct listener *l = c->client.info.listener;
    struct stream_info info;

    if ((next != CONN_HTTP && next != CONN_TUNNEL) || c->relay || !relay_is_needed(l))
        return next;
    info = info_of(c);
    if (next == CONN_TUNNEL && !conn_is_authorized(c, l))
        return next;
    c->relay = c->client.worker->proxy->relay->open(&c->client, &info, c->io, &c->first, N_GO);
    c->relays_http = next == CONN_HTTP;
    c->first_eof = c->is_guess = false;
    return CONN_EXTEND;
}

static enum outcome relay_outcome(const struct conn *c)
{
    return c->relay ? c->relay->outcome : OUTCOME_NONE;
}

static enum conn_state on_extend(struct conn *c)
{
    if (relay_outcome(c) != OUTCOME_NONE)
        return conn_end(c, relay_outcome(c));
    switch (c->relay->state) {
    case RELAY_OPENING:
        break;
    case RELAY_OPEN:
        return c->relays_http ? CONN_HTTP : CONN_TUNNEL;
    case RELAY_OVER:
        return conn_end(c, OUTCOME_CLIENT_GONE);
    }
    return c->timed_out ? conn_end(c, OUTCOME_EXTENSION_FAILED) : CONN_EXTEND;
}

/* The codec or the tunnel is over. */
static enum conn_state finish(struct conn *c, enum outcome why)
{
    enum conn_state next = conn_end(c, why);

    return c->relay ? CONN_FLUSH : next;
}

static enum conn_state on_flush(struct conn *c)
{
    return c->timed_out || c->relay->state == RELAY_OVER ? CONN_CLOSED : CONN_FLUSH;
}

/* ---- at work ---- */

static enum conn_state on_http(struct conn *c)
{
    if (relay_outcome(c) != OUTCOME_NONE)
        return finish(c, relay_outcome(c));
    if (conn_has_expired(c))
        return finish(c, OUTCOME_DRAINED);
    if (c->leaves_http)
        return conn_leave_http(c);
    if (c->speaks_http2)
        conn_change_to_http2(c);
    if (c->moves_to && conn_move(c))
        return CONN_CLOSED;
    if (!c->child_done)
        return CONN_HTTP;
    return finish(c, c->client.codec->failure ? client_broken_protocol(&c->client)
                                              : OUTCOME_TUNNEL_DONE);
}

static enum conn_state on_tunnel(struct conn *c)
{
    if (relay_outcome(c) != OUTCOME_NONE) {
        c->tunnel->info.outcome = relay_outcome(c); /* the tunnel only saw the client close */
        return finish(c, relay_outcome(c));
    }
    if (conn_has_expired(c)) {
        c->tunnel->info.outcome = OUTCOME_DRAINED;
        return finish(c, OUTCOME_DRAINED);
    }
    if (!c->child_done)
        return CONN_TUNNEL;
    if (!c->tunnel->is_returned)
        return finish(c, OUTCOME_TUNNEL_DONE);
    c->child_done = false;
    c->io = MEM_NEW(struct io);
    tunnel_give_back(c->tunnel, c->io, &c->task, 0, &c->first);
    if (c->leaves_http) {
        c->leaves_http = false;
        return CONN_HTTP;
    }
    c->was_refused_silent = c->first.n == 0;
    return CONN_SNIFF;
}

static enum conn_state on_closed(struct conn *c)
{
    (void)c; /* enter() did everything */
    return CONN_CLOSED;
}

/* ---- the one close path ---- */

static void free_conn(struct reap *r)
{
    struct conn *c = CONTAINER(r, struct conn, reap);

    mem_free(c->io);
    mem_free(c);
}

/* Log a connection that never reached an exchange or a tunnel. */
static void log_refusal(struct conn *c)
{
    struct worker *w = c->client.worker;
    struct stream_info s = {
        .client = &c->client.info,
        .outcome = c->outcome,
        .status = c->client.codec ? c->client.codec->failure_status : 0,
        .started_ms = c->started_ms,
        .started_wall_ms = c->started_wall_ms,
        .ended_ms = loop_now_ms(w->loop),
    };

    /* The current rules say where it is logged, as for a request. */
    if (w->snap) {
        const struct snap *part = client_snap(&c->client);

        s.rules = (part ? part : w->snap)->root;
    }
    if (c->outcome == OUTCOME_HANDSHAKE_FAILED && c->io)
        (void)snprintf(s.failure, sizeof(s.failure), "%.*s", STR_ARG(io_failure(c->io)));
    worker_record_end(w, &s);
}

static void log_end(const struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    log_debug("connection ended client=%s to=%s server_name=%.*s state=%s: %s",
              addr_format(&i->remote, from), addr_format(&i->original, to),
              STR_ARG(i->sni.n > 0 ? i->sni : STR("-")), steps[c->state].name,
              outcome_text(c->outcome));
}

void conn_note_caller(struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    struct plaintext *p = &c->client.worker->proxy->plaintext;

    if (i->kind != LISTENER_INBOUND || i->listener->tls || c->is_pair || c->is_plaintext)
        return;
    if (i->is_mutual) {
        plaintext_clear(p, &c->peer, i->original.port);
        return;
    }
    c->is_plaintext = true;
    plaintext_enter(p, &c->peer, i->original.port, loop_wall_ms(c->client.worker->loop));
}

void conn_join_drain(struct conn *c)
{
    struct draining *d = c->client.worker->proxy->draining;
    uint16_t port = c->client.info.original.port;

    if (c->drained_port || c->client.info.kind == LISTENER_OUTBOUND || !draining_has(d, port))
        return;
    c->drained_port = port;
    draining_enter(d, port);
}

void conn_leave_drain(struct conn *c)
{
    if (c->drained_port)
        draining_leave(c->client.worker->proxy->draining, c->drained_port);
    c->drained_port = 0;
}

/* An application's own keep-alive probes reach only this agent, which must therefore notice a dead
 * client. Another agent is probed as it probes this one. Other clients keep the patient probes of
 * io_set_listener(), unless tcpKeepalive is set. */
static void probe_client(struct conn *c)
{
    const struct listener *l = c->client.info.listener;
    const struct cluster *local =
        l->kind == LISTENER_INBOUND ? snapshot_cluster(c->snap->root, l->cluster) : NULL;
    const struct tcp_probes *p = local ? &local->probes : &c->snap->root->probes;

    if (l->kind == LISTENER_OUTBOUND)
        return;
    if (p->is_on)
        io_probe(c->io, (int)p->after_s, (int)p->every_s, (int)p->count);
    else if (c->client.info.is_mutual)
        io_probe(c->io, LIMIT_PROBE_AFTER_S, LIMIT_PROBE_EVERY_S, LIMIT_PROBES);
}

/* Close the codec and its exchanges, or the tunnel. */
static void close_inside(struct conn *c)
{
    bool is_refused = c->outcome == OUTCOME_STRICT_PLAINTEXT || c->outcome == OUTCOME_UNTRUSTED;

    if (c->client.codec)
        codec_close(c->client.codec);
    while (!list_is_empty(&c->client.exchanges))
        exchange_abort(CONTAINER(c->client.exchanges.next, struct exchange, link),
                       is_refused ? c->outcome : OUTCOME_CLIENT_GONE);
    if (c->relay)
        c->relay->tunnel = NULL;
    if (c->tunnel)
        tunnel_close(c->tunnel);
    else if (outcome_is_error(c->outcome))
        log_refusal(c);
}

static void close_conn(struct conn *c)
{
    struct worker *w = c->client.worker;

    if (!c->has_moved)
        log_end(c);
    worker_unpark(&c->park);
    conn_end_silence(c);
    if (c->state != CONN_FLUSH)
        close_inside(c);
    /* its requests may all have used pooled connections */
    if (c->client.info.kind == LISTENER_OUTBOUND && !addr_is_virtual(&c->client.info.original))
        predial_discard(w, &c->client.info.remote, &c->client.info.original);
    connection_login_end(&c->client);
    if (c->relay)
        c->client.worker->proxy->relay->close(c->relay);
    conn_end_mux(c);
    conn_end_move(c);
    if (outcome_is_error(c->outcome))
        stat_add(&w->live.refused, 1);
    if (c->io)
        io_close(c->io);
    bytes_done(&c->first);
    timer_stop(&c->timer);
    task_forget(&c->task);
    list_remove(&c->link);
    snap_unref(c->snap);
    str_free(c->client.info.peer_uri);
    str_free(c->client.info.sni);
    str_free(c->client.info.xfcc);
    str_free(c->client.info.cert);
    mem_free(c->client.info.peer);
    mem_free(c->client.info.labels);
    if (c->is_admitted)
        admission_leave(&w->proxy->admission, &c->client.info.remote);
    shares_leave(c);
    callers_leave(&w->proxy->callers, &c->peer);
    conn_leave_drain(c);
    if (c->is_plaintext)
        plaintext_leave(&w->proxy->plaintext, &c->peer, c->client.info.original.port,
                        loop_wall_ms(w->loop));
    stat_sub(&w->live.conns, 1);
    atomic_fetch_sub_explicit(&w->load, 1, memory_order_relaxed);
    loop_reap(w->loop, &c->reap, free_conn);
}

/* The rules may have changed while the protocol was being detected, or during the handshake. */
static enum conn_state admit(struct conn *c, enum conn_state next)
{
    if (admit_client(&c->client).result == ADMIT_PLAINTEXT)
        return conn_refuse(c, admit_plaintext_outcome(&c->client));
    if (!conn_is_trusted(c) || trust_has_ended(c->client.worker, &c->client.trust))
        return conn_end(c, OUTCOME_UNTRUSTED);
    return next;
}

static void enter(struct conn *c, enum conn_state next)
{
    int64_t limit_ms;

    if (!(steps[c->state].to & BIT(next))) {
        log_error("internal: a connection may not go from %s to %s", steps[c->state].name,
                  steps[next].name);
        next = conn_end(c, OUTCOME_INTERNAL);
    }
    if (next == CONN_HTTP || next == CONN_TUNNEL || next == CONN_MUX)
        next = admit(c, next);
    if (next == CONN_CLOSED) {
        close_conn(c);
        c->state = next;
        return;
    }
    if (next == CONN_FLUSH) {
        close_inside(c);
        c->client.codec = NULL;
        c->client.worker->proxy->relay->finish(c->relay);
    }
    c->state = next = by_relay(c, next);
    c->timed_out = false;
    timer_stop(&c->timer);
    limit_ms = next == CONN_SNIFF ? conn_sniff_limit(c) : steps[next].limit_ms;
    if (limit_ms > 0)
        timer_in(&c->timer, limit_ms);
    if ((next == CONN_HTTP || next == CONN_TUNNEL) && !c->is_guess)
        conn_note_caller(c);
    if (next == CONN_HTTP || next == CONN_TUNNEL) {
        conn_join_drain(c);
        probe_client(c);
    }
    if (next == CONN_MUX) {
        probe_client(c);
        conn_start_mux(c);
    } else if (next == CONN_HTTP) {
        conn_start_http(c);
    } else if (next == CONN_TUNNEL) {
        c->tunnel = tunnel_open(c, c->io, &c->first, c->first_eof, N_CHILD);
        if (c->relay)
            c->relay->tunnel = &c->tunnel->info;
    } else {
        return;
    }
    mem_free(c->io); /* it was moved */
    c->io = NULL;
    if (!worker_has_snap(c->client.worker, c->snap))
        conn_readmit_in(c, 0);
}

static void run(struct task *t, unsigned notes)
{
    struct conn *c = CONTAINER(t, struct conn, task);
    enum conn_state next;

    c->timed_out |= (notes & N_TIMER) != 0;
    c->woken |= (notes & N_WAKE) != 0;
    c->child_done |= (notes & N_CHILD) != 0;
    next = c->aborted ? CONN_CLOSED : steps[c->state].step(c);
    while (next != c->state) {
        enter(c, next);
        if (c->state == CONN_CLOSED)
            return;
        next = steps[c->state].step(c);
    }
}

struct conn *conn_new(struct worker *w, enum socket_kind socket)
{
    struct conn *c = MEM_NEW(struct conn);

    c->io = MEM_NEW(struct io);
    c->client.worker = w;
    c->client.info.id = w->conns_begun++ * w->proxy->worker_count + w->index + 1;
    c->client.socket = socket;
    c->gate_changes = atomic_load(&w->proxy->gate.changes);
    c->started_ms = loop_now_ms(w->loop);
    c->started_wall_ms = loop_wall_ms(w->loop);
    task_init(&c->task, w->loop, run);
    timer_init(&c->timer, &c->task, N_TIMER);
    bytes_init(&c->first);
    list_init(&c->client.exchanges);
    list_init(&c->park.link);
    list_push(&w->conns, &c->link);
    stat_add(&w->live.conns, 1);
    task_wake(&c->task, N_GO);
    return c;
}

struct conn *conn_open(struct worker *w, int fd, enum socket_kind socket,
                       const struct addr *socket_at)
{
    struct conn *c;

    if (w->stopping) { /* another worker had accepted it */
        close(fd);
        atomic_fetch_sub_explicit(&w->load, 1, memory_order_relaxed);
        return NULL;
    }
    c = conn_new(w, socket);
    c->client.socket_at = *socket_at;
    io_accepted(c->io, &c->task, 0, fd);
    if (socket_at->family == ADDR_SOCKET) { /* a local program, on a Unix socket */
        c->peer = (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
        c->client.info.original = *socket_at;
    } else if (!io_peer_addr(c->io, &c->peer)) {
        c->aborted = true; /* the client is already gone */
    }
    callers_enter(&w->proxy->callers, &c->peer);
    c->client.info.remote = c->peer;
    return c;
}

void conn_open_pair(struct worker *w, struct io *io, struct task *task, unsigned note_shift,
                    const struct addr *from, const struct addr *to, const struct addr *container,
                    struct str identity, struct str xfcc, struct str labels,
                    enum app_protocol protocol)
{
    struct worker_identity *id = identity.n > 0 ? worker_identity(w, identity) : NULL;
    struct conn *c = conn_new(w, SOCKET_INBOUND);

    atomic_fetch_add_explicit(&w->load, 1, memory_order_relaxed);
    io_pair(io, task, note_shift, c->io, &c->task, 0);
    c->is_pair = c->client.info.is_from_host = true;
    c->pair_protocol = protocol;
    c->client.info.is_by_address = protocol == APP_SNIFF; /* any other caller knows the protocol */
    c->client.info.container = *container;
    c->client.info.original = *to;
    c->client.info.is_from_gateway = addr_is_loopback(from);
    c->client.info.remote = from->family && !c->client.info.is_from_gateway ? *from : *to;
    c->client.info.remote.port = from->family ? from->port : 0;
    client_set_identity(&c->client, identity);
    c->client.info.xfcc = str_copy(xfcc);
    if (id && w->snap->root->telemetry.wants_client_cert)
        c->client.info.cert = creds_tell(id->creds);
    c->aborted = labels.n > 0 && !client_set_labels(&c->client, labels);
}

int conn_open_inside(struct worker *w, const struct addr *from, const struct addr *to, int *error)
{
    struct conn *c;
    int ends[2];

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) < 0) {
        *error = errno;
        return -1;
    }
    *error = 0;
    c = conn_new(w, SOCKET_INBOUND);
    atomic_fetch_add_explicit(&w->load, 1, memory_order_relaxed);
    io_init(c->io, &c->task, 0, ends[0]);
    c->client.info.original = *to;
    c->client.info.remote = c->peer = *from;
    callers_enter(&w->proxy->callers, &c->peer);
    return ends[1];
}
