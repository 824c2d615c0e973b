/* Applies proxy/http/admit.h to an open connection, after each change and when its time is up.
 *
 * What STRICT, a policy or an authority refuses ends at once. What has only lost its listener or
 * route gets a deadline, which is withdrawn if the rule returns.
 */
#include "proxy/downstream/conn_parts.h"

#include "proxy/downstream/relay.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/http/admit.h"
#include "proxy/http/exchange.h"

/* Limit (Hosts): Time that a busy TCP connection, WebSocket or gRPC call outlasts the removal of
 * its service; other requests get 40 s. If exceeded: The connection is closed. */
#define REMOVED_MS 5000

#define REROUTE_MS 2000 /* for all callers to learn that a service routes calls by address */

#define UNLIMITED (-1)

static bool has_stream(const struct conn *c)
{
    const struct list_node *all = &c->client.exchanges;

    for (struct list_node *at = all->next; at != all; at = at->next) {
        const struct exchange *x = CONTAINER(at, struct exchange, link);

        if (x->info.is_grpc || x->down->in_head.framing == HTTP_BODY_TUNNEL)
            return true;
    }
    return false;
}

/* The host gets no policies for a service that it no longer has, so these times are short. */
static int64_t time_without_service_ms(const struct conn *c)
{
    if (c->tunnel)
        return tunnel_is_busy(c->tunnel) ? REMOVED_MS : 0;
    return has_stream(c) ? REMOVED_MS : ADMIT_GRACE_MS;
}

/* A new extension for connections sees only new connections. */
static bool misses_extension(const struct conn *c, const struct admit_verdict *v)
{
    return v->listener && relay_misses_extension(c->client.info.listener, v->listener);
}

static int64_t time_left_ms(const struct conn *c, const struct admit_verdict *v)
{
    const struct client *client = &c->client;

    if (v->result == ADMIT_NO_LISTENER) {
        if (client->info.kind == LISTENER_INBOUND)
            return time_without_service_ms(c);
        /* A new connection to a real address would not be captured. */
        if (client->socket != SOCKET_OUTBOUND || addr_is_virtual(&client->info.original))
            return ADMIT_GRACE_MS;
    }
    if (misses_extension(c, v) ||
        (v->result == ADMIT_YES && c->tunnel && !admit_has_route(v, &c->tunnel->info, NULL)))
        return ADMIT_GRACE_MS;
    return UNLIMITED;
}

/* A time of 0 stands for never. */
static int64_t earlier(int64_t a_ms, int64_t b_ms)
{
    return a_ms && b_ms ? MIN(a_ms, b_ms) : MAX(a_ms, b_ms);
}

/* A kept HTTP connection by address would never follow routes that have begun to apply to it. */
static void plan_reroute(struct conn *c, const struct admit_verdict *v)
{
    const struct connection_info *i = &c->client.info;

    if (c->state != CONN_HTTP || !i->is_by_address || !v->snap ||
        !snapshot_address_route(v->snap->root, &i->original) ||
        snapshot_address_route(c->snap->root, &i->original))
        c->reroutes_ms = 0;
    else if (c->reroutes_ms == 0)
        c->reroutes_ms = loop_now_ms(c->client.worker->loop) + REROUTE_MS;
}

static bool is_no_longer_routed(const struct conn *c, const struct admit_verdict *v)
{
    const struct connection_info *i = &c->client.info;

    return i->is_routed && v->snap && !snapshot_address_route(v->snap->root, &i->dialled);
}

static void readmit(struct conn *c)
{
    const struct admit_verdict v = admit_client(&c->client);
    struct list_node *all = &c->client.exchanges;
    int64_t left_ms, due_ms;
    bool is_rerouted;

    c->timed_out = false;
    if (v.result == ADMIT_PLAINTEXT) {
        conn_abort(c, admit_plaintext_outcome(&c->client));
        return;
    }
    conn_review_trust(c);
    left_ms = time_left_ms(c, &v);
    if (left_ms == UNLIMITED)
        c->ends_ms = 0;
    else
        c->ends_ms = earlier(c->ends_ms, loop_now_ms(c->client.worker->loop) + left_ms);
    plan_reroute(c, &v);
    is_rerouted = c->reroutes_ms && loop_now_ms(c->client.worker->loop) >= c->reroutes_ms;
    due_ms = earlier(c->ends_ms, is_rerouted ? 0 : c->reroutes_ms);
    if (c->tunnel)
        tunnel_readmit(c->tunnel, v.listener);
    for (struct list_node *at = all->next; at != all; at = at->next)
        due_ms = earlier(due_ms, exchange_readmit(CONTAINER(at, struct exchange, link), &v));
    if (due_ms)
        timer_set(&c->timer, due_ms);
    else
        timer_stop(&c->timer);
    /* A new connection reaches another instance, port or module. */
    if (c->state == CONN_HTTP && !c->is_outdated &&
        (is_rerouted || is_no_longer_routed(c, &v) || misses_extension(c, &v) ||
         (c->client.info.kind == LISTENER_INBOUND && v.result != ADMIT_YES))) {
        c->is_outdated = true;
        conn_drain(c);
    }
}

void conn_readmit_in(struct conn *c, int64_t ms)
{
    if (c->aborted || (c->state != CONN_HTTP && c->state != CONN_TUNNEL))
        return;
    if (ms == 0)
        readmit(c);
    else
        timer_set(&c->timer, earlier(c->timer.at_ms, loop_now_ms(c->client.worker->loop) + ms));
}

bool conn_has_expired(struct conn *c)
{
    if (!c->timed_out)
        return false;
    readmit(c);
    return c->ends_ms && loop_now_ms(c->client.worker->loop) >= c->ends_ms;
}
