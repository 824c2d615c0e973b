/* Applies proxy/worker/trust.h to connections: to their clients, and to the endpoints of tunnels.
 *
 * After a change of authorities every chain has to be verified again. That is done in slices,
 * between which the worker serves; a connection that brings a request is reviewed at once.
 * After a new snapshot, conn_admit.c reviews each connection in its turn.
 * The pass in slices also shows kept connections to the firewall (proxy/worker/gate.h).
 */
#include "proxy/downstream/conn_parts.h"

#include "mesh/base/clock.h"
#include "proxy/downstream/relay.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/http/admit.h"

#define SLICE_MS 10

const struct io *conn_client_io(const struct conn *c)
{
    if (c->relay)
        return c->relay->client;
    if (c->io)
        return c->io;
    if (c->mux)
        return mux_io(conn_mux(c));
    if (c->tunnel)
        return &c->tunnel->down;
    return c->client.codec ? &c->client.codec->io : NULL;
}

static bool review_client(struct conn *c)
{
    struct worker *w = c->client.worker;
    struct tls *tls = io_carrier(conn_client_io(c))->tls;

    /* A stream whose connection has ended has no session any more, and gets no more bytes. */
    if (c->client.info.kind == LISTENER_OUTBOUND || (c->is_stream && !tls))
        return trust_review_client(w, &c->client.trust, NULL, NULL);
    return trust_review_client(w, &c->client.trust, tls, admit_client(&c->client).listener);
}

bool conn_is_trusted(struct conn *c)
{
    return !trust_is_due(c->client.worker, &c->client.trust) || review_client(c);
}

static bool is_endpoint_trusted(struct tunnel *t)
{
    struct worker *w = t->worker;

    return t->state != TUNNEL_RELAY || !trust_is_due(w, &t->trust) ||
           trust_review_server(w, &t->trust, io_carrier(&t->up)->tls,
                               snapshot_cluster(w->snap->root, t->info.cluster->name));
}

/* Unlike conn_drain(), this does not wait for an idle client's next request. */
static void close_when_idle(struct conn *c)
{
    c->client.codec->drain_idle_ms = 0;
    codec_drain(c->client.codec);
}

/* An HTTP/1 client learns of a drain only from a response. One that sends no request in time would
 * keep a connection that refuses the next one. */
static void review(struct conn *c)
{
    if (!conn_is_trusted(c) || (c->tunnel && !is_endpoint_trusted(c->tunnel)))
        conn_abort(c, OUTCOME_UNTRUSTED);
    else if (c->state == CONN_HTTP && trust_has_nearly_ended(c->client.worker, &c->client.trust))
        close_when_idle(c);
    else if (c->state == CONN_HTTP && !c->client.codec->draining &&
             trust_is_ending(c->client.worker, &c->client.trust))
        conn_drain(c);
}

static bool is_due(const struct conn *c)
{
    const struct worker *w = c->client.worker;

    if (c->aborted || (c->state != CONN_HTTP && c->state != CONN_TUNNEL && c->state != CONN_MUX))
        return false;
    return trust_is_due(w, &c->client.trust) ||
           (c->tunnel && c->tunnel->state == TUNNEL_RELAY && trust_is_due(w, &c->tunnel->trust));
}

void conn_review_trust(struct conn *c)
{
    if (is_due(c))
        review(c);
}

static bool is_kept_by_agent(const struct conn *c)
{
    return c->client.info.kind == LISTENER_INBOUND && c->client.info.is_mutual && !c->is_pair &&
           !c->aborted && (c->state == CONN_READY || c->state == CONN_MUX || c->state == CONN_HTTP);
}

/* Calls under way finish, and the next one connects anew. */
static void review_firewall(struct conn *c, const struct gate *gate)
{
    const struct addr *called = &c->client.info.original;
    const struct gate_call call = {GATE_KEPT, c->peer, *called, *called, GATE_NO_USER};

    if (gate->judge(gate->arg, &call) == GATE_ADMITS)
        return;
    if (c->state == CONN_READY)
        conn_abort(c, OUTCOME_TUNNEL_DONE);
    else if (c->state == CONN_HTTP)
        close_when_idle(c);
    else if (!mux_is_over(conn_mux(c)))
        mux_retire(conn_mux(c));
}

void conns_review_trust(struct worker *w)
{
    const struct gate *gate = &w->proxy->gate;
    unsigned gate_changes = atomic_load(&gate->changes);
    bool has_firewall = atomic_load(&gate->kinds) & BIT(GATE_KEPT);
    int64_t start_ms = clock_wall_ms();

    w->owes_review = false;
    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);
        bool has_advanced = has_firewall && c->gate_changes != gate_changes && is_kept_by_agent(c);

        if (has_advanced) {
            c->gate_changes = gate_changes;
            review_firewall(c, gate);
        }
        if (is_due(c)) {
            has_advanced |= c->client.trust.changes != w->trust_changes;
            review(c);
        }
        if (has_advanced && !c->aborted && (uint64_t)(clock_wall_ms() - start_ms) >= SLICE_MS) {
            w->owes_review = true;
            worker_serve(w);
            return;
        }
    }
}

void conns_resume_review(struct worker *w)
{
    if (w->owes_review)
        conns_review_trust(w);
}
