/* What happens to all connections of a worker: eviction, new rules, revoked hosts, draining. */
#include "proxy/downstream/conn_parts.h"

#include "mesh/base/limits.h"
#include "mesh/os/log.h"
#include "proxy/downstream/relay.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/http/connection_login.h"
#include "proxy/http/exchange.h"
#include "proxy/upstream/hold.h"
#include "proxy/worker/activity.h"

void conn_abort(struct conn *c, enum outcome why)
{
    if (c->outcome == OUTCOME_NONE)
        c->outcome = why;
    if (why == OUTCOME_STRICT_PLAINTEXT)
        stat_add(&c->client.worker->live.strict_refused, 1);
    c->aborted = true;
    task_wake(&c->task, N_GO);
}

/* For connections that another agent keeps for later calls. */
static void review_kept(struct conn *c)
{
    if (c->state == CONN_READY)
        task_wake(&c->task, N_GO);
    conn_review_mux(c);
}

static bool is_idle(const struct conn *c)
{
    return !c->aborted && (conn_mux_is_idle(c) || c->state == CONN_READY ||
                           (c->state == CONN_HTTP && !c->is_pair && c->client.codec->streams == 0));
}

#define EVICTED_AT_ONCE 64u

unsigned conn_evict(struct worker *w)
{
    unsigned count = 0;

    for (struct list_node *at = w->conns.next; at != &w->conns && count < EVICTED_AT_ONCE;
         at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if (!is_idle(c))
            continue;
        conn_abort(c, OUTCOME_EVICTED);
        count++;
    }
    if (count > 0)
        log_debug("no room: closing %u idle connections", count);
    return count;
}

/* Let go of the previous snapshot, and take the settings of the new one. */
static void apply(struct conn *c, int64_t admission_ms)
{
    const struct worker *w = c->client.worker;

    c->client.rules = NULL;
    c->client.snap = NULL;
    if (c->client.codec)
        c->client.codec->server_name = client_server_name(&c->client);
    conn_set_http1(c);
    review_kept(c);
    if (c->state == CONN_HTTP && w->snap->root->telemetry.wants_client_cert &&
        c->client.info.xfcc.n > 0 && c->client.info.cert.n == 0) {
        /* A script or a log now reads the certificate, which was not kept. No further request
         * may come without it, so an idle connection is not given time for one. */
        c->client.codec->drain_idle_ms = 1;
        codec_drain(c->client.codec);
    }
    conn_readmit_in(c, admission_ms);
}

void conn_apply(struct conn *c)
{
    apply(c, 0);
}

#define ADMITTED_EACH_MS 64 /* so that calls are served in between */

void conns_apply(struct worker *w)
{
    int64_t count = 0;

    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next)
        apply(CONTAINER(at, struct conn, link), count++ / ADMITTED_EACH_MS);
}

void conns_review(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next)
        review_kept(CONTAINER(at, struct conn, link));
}

void conns_revoke(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if ((c->io && io_is_revoked(c->io)) ||
            (c->client.codec && io_is_revoked(&c->client.codec->io)) ||
            (c->mux && io_is_revoked(mux_io(conn_mux(c)))) ||
            (c->relay && io_is_revoked(c->relay->client)) ||
            (c->tunnel && (io_is_revoked(&c->tunnel->down) || io_is_revoked(&c->tunnel->up))))
            conn_abort(c, OUTCOME_EJECTED);
    }
}

void conns_drain(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        review_kept(c);
        if (c->state == CONN_HTTP)
            conn_drain(c);
    }
}

#define MOVES_AT_ONCE 16u /* each costs a full handshake */
#define MOVE_SLOW_MS  250 /* a move that takes longer no longer delays the next */

/* Idle HTTP connections are about to be closed, so they are not moved. */
bool conns_move_streams(struct worker *w)
{
    unsigned awaited = 0, recent = 0;

    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);
        const struct io *io = c->is_stream ? conn_client_io(c) : NULL;
        int64_t asked_ms = io ? mux_move_asked_ms(io) : 0;

        conn_review_mux(c);
        awaited += asked_ms > 0;
        recent += asked_ms > 0 && loop_now_ms(w->loop) - asked_ms < MOVE_SLOW_MS;
    }
    for (struct list_node *at = w->conns.next; at != &w->conns && recent < MOVES_AT_ONCE;
         at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);
        const struct io *io = c->is_stream && !is_idle(c) ? conn_client_io(c) : NULL;

        if (!io || !mux_can_ask_move(io))
            continue;
        mux_ask_move(io);
        awaited++;
        recent++;
    }
    return awaited > 0;
}

void conns_drain_port(struct worker *w, uint16_t port, bool at_once)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if ((c->state != CONN_HTTP && c->state != CONN_TUNNEL) ||
            c->client.info.original.port != port)
            continue;
        conn_join_drain(c);
        if (at_once && c->client.info.kind != LISTENER_OUTBOUND)
            conn_abort(c, OUTCOME_DRAINED);
        else if (c->drained_port && c->state == CONN_HTTP)
            conn_drain(c);
    }
}

/* A sidecar repeats no request that is refused or cut, so its HTTP/1 connection can only be ended
 * with a response, or when it is not in use. */
#define SIDECAR_IDLE_MS 1000

static bool is_of_sidecar(const struct conn *c, uint16_t port)
{
    return c->state == CONN_HTTP && c->client.pinned.ready_ms && !c->client.asks_refusal &&
           !c->client.is_http2 && c->client.info.original.port == port;
}

/* Connections from other sites leave, unless they would never return for lack of a renewal. */
void conns_begin_hold(struct worker *w, uint16_t port)
{
    hold_begin(w, port);
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if (is_of_sidecar(c, port)) {
            c->client.codec->drain_idle_ms = c->client.codec->draining ? 0 : SIDECAR_IDLE_MS;
            codec_drain(c->client.codec);
        } else if (c->state == CONN_HTTP && c->client.pinned.ready_ms &&
                   c->client.info.original.port == port) {
            conn_drain(c);
        }
    }
}

void conns_review_refusals(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if (client_refusal(&c->client) == REFUSE_NOTHING)
            continue;
        review_kept(c);
        if (c->state == CONN_HTTP && c->client.info.is_mutual)
            conn_drain(c);
    }
}

/* Return the key (proxy/worker/refusals.h) of the service of this host that the connection was made
 * to by name, or 0. The inbound end of a pair does not know the name, so its outbound end counts.
 */
static uint64_t called_key(const struct conn *c)
{
    const struct connection_info *i = &c->client.info;
    const struct stream_info *out = c->state == CONN_TUNNEL ? &c->tunnel->info : NULL;

    if (i->kind == LISTENER_INBOUND)
        return refusals_key(i->original.port, refusals_called_name(i->sni));
    if (out && c->tunnel->state == TUNNEL_RELAY && out->endpoint && out->endpoint->is_local)
        return refusals_key(out->upstream_host.port, refusals_called_name(out->cluster->sni));
    return 0;
}

void conns_end_named(struct worker *w, uint64_t key, bool ends_http)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);

        if ((c->state == CONN_TUNNEL || (ends_http && c->state == CONN_HTTP)) &&
            called_key(c) == key)
            conn_abort(c, OUTCOME_ROLE_LOST);
    }
}

/* A WebSocket or a CONNECT tunnel is in progress only while data moves. */
static bool has_request(const struct conn *c, int64_t now_ms)
{
    const struct list_node *all = &c->client.exchanges;

    for (struct list_node *at = all->next; at != all; at = at->next) {
        const struct exchange *x = CONTAINER(at, struct exchange, link);

        if (x->down->in_head.framing != HTTP_BODY_TUNNEL || !x->responded ||
            now_ms - x->relayed_ms < ACTIVITY_PAUSE_MS)
            return true;
    }
    return false;
}

static bool is_busy(const struct conn *c, int64_t now_ms)
{
    const struct io *io = conn_client_io(c);

    if (c->state == CONN_TUNNEL)
        return tunnel_is_busy(c->tunnel);
    if (io && io_pending(io) > 0)
        return true;
    if (c->state == CONN_HTTP)
        return has_request(c, now_ms) || connection_login_is_awaited(&c->client, now_ms);
    if (c->state == CONN_QUEUE || c->state == CONN_PARK || c->state == CONN_EXTEND)
        return true;
    return now_ms - c->started_ms < ACTIVITY_PAUSE_MS; /* its first request may be on its way */
}

unsigned conns_activity(struct worker *w)
{
    unsigned found = 0;

    for (struct list_node *at = w->conns.next; at != &w->conns && found != ACTIVITY_ANY;
         at = at->next) {
        const struct conn *c = CONTAINER(at, struct conn, link);
        /* A caller on this host does not move away, so a drain would wait for it in vain. */
        const bool is_local = c->client.info.kind == LISTENER_OUTBOUND || c->is_pair;

        if (is_busy(c, loop_now_ms(w->loop)))
            found |= is_local ? ACTIVITY_CALLING : ACTIVITY_SERVING;
    }
    return found;
}

#define FIRST_MESSAGES_MS 1000

enum review { REVIEW_PATIENT, REVIEW_FIRM, REVIEW_LAST };

/* A stream has no end to wait for, and counts only during its first messages. */
static int64_t review_request(struct exchange *x, uint16_t port, enum review review)
{
    const struct attempt *a = x->attempt;
    const int64_t now_ms = loop_now_ms(x->worker->loop);
    int64_t limit_ms;

    if (!a || hold_port_of(&a->wait.target) != port || a->wait.held_until_ms ||
        (a->stream && a->stream->in_ended))
        return -1;
    if (review == REVIEW_LAST)
        return exchange_leave_application(x) ? 0 : -1;
    if (exchange_is_endless(x))
        return now_ms - x->info.answered_ms < FIRST_MESSAGES_MS ? 0 : -1;
    limit_ms = hold_limit_ms(x->worker, port, !exchange_can_repeat_read(x));
    return review == REVIEW_FIRM && now_ms - a->started_ms >= limit_ms ? -1
                                                                       : now_ms - a->started_ms;
}

/* The last step of a login must reach the program that has sent the challenge. */
static int64_t review_login(const struct conn *c, uint16_t port, enum review review)
{
    return review != REVIEW_LAST && c->client.info.original.port == port &&
                   connection_login_is_awaited(&c->client, loop_now_ms(c->client.worker->loop))
               ? 0
               : -1;
}

/* Calls pass, as they do beside a long request, until the sidecar's next one cannot come here. */
static int64_t review_sidecar(const struct conn *c, uint16_t port, enum review review)
{
    return review == REVIEW_PATIENT && is_of_sidecar(c, port) && c->client.codec->draining &&
                   list_is_empty(&c->client.exchanges)
               ? HOLD_LONG_MS
               : -1;
}

static int64_t review_tunnel(struct tunnel *t, uint16_t port, enum review review)
{
    const struct connection_info *i = &t->conn->client.info;
    const int64_t age_ms = loop_now_ms(t->worker->loop) - t->began_ms;

    if (i->kind != LISTENER_INBOUND || i->original.port != port || review == REVIEW_LAST)
        return -1;
    if (t->connecting)
        return t->connecting->wait.held_until_ms ? -1 : 0;
    if (review == REVIEW_FIRM && age_ms >= hold_limit_ms(t->worker, port, false))
        return -1;
    return tunnel_is_busy(t) ? age_ms : -1;
}

/* Return the age of the oldest call that the hold waits for, or -1. */
static int64_t review_calls(struct worker *w, uint16_t port, enum review review)
{
    int64_t oldest_ms = -1, age_ms;

    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);
        struct list_node *all = &c->client.exchanges;

        age_ms = c->state == CONN_TUNNEL ? review_tunnel(c->tunnel, port, review)
                                         : review_login(c, port, review);
        oldest_ms = MAX(oldest_ms, age_ms);
        age_ms = review_sidecar(c, port, review);
        oldest_ms = MAX(oldest_ms, age_ms);
        for (struct list_node *x = all->next; x != all; x = x->next) {
            age_ms = review_request(CONTAINER(x, struct exchange, link), port, review);
            oldest_ms = MAX(oldest_ms, age_ms);
        }
    }
    return oldest_ms;
}

void conns_review_hold(struct worker *w, uint16_t port, bool is_firm)
{
    const int64_t awaited_ms = review_calls(w, port, is_firm ? REVIEW_FIRM : REVIEW_PATIENT);

    if (hold_review(w, port, awaited_ms, is_firm) && review_calls(w, port, REVIEW_LAST) < 0)
        hold_finish(w, port);
}

void conns_abort_all(struct worker *w)
{
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next)
        conn_abort(CONTAINER(at, struct conn, link), OUTCOME_DRAINED);
}
