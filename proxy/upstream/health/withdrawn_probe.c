/* Probes that ask an endpoint's agent whether it serves: a TLS handshake by the service's name,
 * which the application does not see. Only calls and open connections start them. All instances of
 * an exclusive role are probed while no server would report a promotion, while none serves, and
 * while the server names another holder than this agent has found.
 */
#include <errno.h>

#include "mesh/base/mem.h"
#include "mesh/base/uninitialized.h"
#include "proxy/upstream/balance/pick.h"
#include "proxy/upstream/pool/agent_dial.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/silence.h"
#include "proxy/wire/tls.h"
#include "proxy/wire/unacknowledged.h"
#include "proxy/worker/draining.h"

#define PROBES_MAX 64u  /* at a time, in a worker */
#define EVERY_MS   1000 /* while another endpoint serves */
#define TIMEOUT_MS 2000

/* Calls wait so long for a probe whose last answer is out of date: for an endpoint that may have
 * been promoted, and for the holder or one that is probably lost. */
#define AWAITED_MS         1000
#define AWAITED_BRIEFLY_MS 100
#define OVERDUE_MS         (2 * WITHDRAWN_SEEK_MS) /* then the last answer is out of date */

struct probe {
    struct picked to;
    size_t index; /* in `to.from` */
    struct acceptance acceptance;
    int64_t pause_ms;
};

static void free_probe(struct probe *p)
{
    pick_forget(&p->to);
    mem_free(p);
}

static void end_turn(struct worker *w, const struct probe *p)
{
    RELAXED_SET(p->to.block->withdrawn.next_probe_ms, loop_now_ms(w->loop) + p->pause_ms);
    atomic_store(&p->to.block->withdrawn.awaited_until_ms, 0);
}

/* The kernel refuses a connection to an application that does not listen. */
static bool is_refused(const struct agent_dial *d, const struct endpoint *e)
{
    return tls_is_name_refused(d->io.tls) || (e->is_withdrawn && d->io.error == ECONNREFUSED);
}

/* A closed port proves nothing, because a firewall may close it to this caller alone. */
static void note_disclaimer(struct endpoint_block *b, bool is_name_refused, int64_t now_ms)
{
    if (!is_name_refused || !RELAXED_GET(b->withdrawn.disclaimed_ms))
        RELAXED_SET(b->withdrawn.disclaimed_ms, is_name_refused ? now_ms : 0);
}

static void on_done(struct agent_dial *d)
{
    struct probe *p = d->owner;
    struct cluster_table *table = d->worker->proxy->clusters;
    const int64_t now_ms = loop_now_ms(d->worker->loop);
    const bool has_answered = d->is_established || is_refused(d, p->to.endpoint);

    if (has_answered) {
        unreachable_clear(table, p->to.block, now_ms);
    } else if (!d->io.failed && io_is_unacknowledged(&d->io, TIMEOUT_MS)) {
        unreachable_mark(table, p->to.block, now_ms);
        unreachable_confirm(table, p->to.block, now_ms);
    }
    note_disclaimer(p->to.block, tls_is_name_refused(d->io.tls), now_ms);
    p->acceptance.promoted_ms = d->promoted_ms;
    if (d->is_established)
        withdrawn_note_acceptance(d->worker, p->to.from, p->index, &p->acceptance);
    else
        withdrawn_note(d->worker, p->to.endpoint, p->to.block,
                       has_answered ? DIAL_PROBE_REFUSED : DIAL_FAILED);
    end_turn(d->worker, p);
    free_probe(p);
    agent_dial_close(d);
}

static void ask_here(struct worker *w, struct probe *p, const struct upstream_target *t)
{
    const bool refuses = withdrawn_is_refused_here(w, t->cluster, t->endpoint);

    note_disclaimer(p->to.block, refuses, loop_now_ms(w->loop));
    p->acceptance.promoted_ms =
        refusals_find_promotion(&w->proxy->draining->refusals, t->addr.port, t->cluster->sni);
    if (refuses)
        withdrawn_note(w, p->to.endpoint, p->to.block, DIAL_PROBE_REFUSED);
    else
        withdrawn_note_acceptance(w, p->to.from, p->index, &p->acceptance);
    end_turn(w, p);
}

static struct tls *new_tls(struct worker *w, const struct upstream_target *t)
{
    struct upstream_wait wait = {.worker = w, .target = *t, .is_asking = true};
    UNINITIALIZED struct transport transport;

    if (!transport_find(&wait, &transport) || !transport.is_tls)
        return NULL;
    return transport_new_tls(w, t, &transport, OFFER_PROBE);
}

static void start(struct worker *w, struct cluster_view *v, size_t i,
                  const struct upstream_target *call, bool is_sought, int64_t pause_ms)
{
    struct probe plan = {
        .to = {.endpoint = &v->set->endpoints[i], .block = v->blocks[i], .from = v->shown},
        .index = i,
        .acceptance = {.began_ms = v->now_ms, .is_sought = is_sought},
        .pause_ms = pause_ms};
    struct endpoint asking = *plan.to.endpoint;
    struct upstream_target t = *call;
    struct cluster own = *call->cluster;
    struct agent_dial *d;
    struct probe *p;
    struct tls *tls;

    if (own.tls == CLUSTER_TLS_PASSED) { /* a gateway has no caller's handshake to pass on */
        own.tls = CLUSTER_TLS_MUTUAL;
        own.sni = own.name;
        t.cluster = &own;
    }
    asking.ignores_health = false;
    t.endpoint = &asking;
    t.addr = asking.addr;
    if (asking.is_local) {
        ask_here(w, &plan, &t);
        return;
    }
    tls = new_tls(w, &t);
    if (!tls) {
        end_turn(w, &plan);
        return;
    }
    p = MEM_NEW(struct probe);
    *p = (struct probe){.index = i, .acceptance = plan.acceptance, .pause_ms = pause_ms};
    pick_keep(&p->to, &plan.to);
    d = agent_dial_start(w, &upstream_slot(w)->handshake_probes, &t.addr, &t.cluster->probes, tls);
    d->on_done = on_done;
    d->owner = p;
    timer_in(&d->timer, TIMEOUT_MS);
}

/* One worker wins the turn. */
static bool take_turn(struct worker *w, struct endpoint_block *b, int64_t now_ms)
{
    long long due_ms = RELAXED_GET(b->withdrawn.next_probe_ms);

    return due_ms <= now_ms &&
           agent_dials_count(&upstream_slot(w)->handshake_probes) < PROBES_MAX &&
           atomic_compare_exchange_strong(&b->withdrawn.next_probe_ms, &due_ms,
                                          now_ms + TIMEOUT_MS + EVERY_MS);
}

/* May the holder of a role be lost, without a server to say so? */
static bool is_holder_in_doubt(const struct cluster_view *v, size_t i, bool has_server,
                               const struct withdrawn_session *session)
{
    const struct endpoint *e = &v->set->endpoints[i];

    if (!v->set->has_roles || !e->is_mesh || e->ignores_health)
        return false;
    return endpoint_reported(v->blocks[i], CAUSE_AWAY | CAUSE_REFUSING, v->now_ms) ||
           (session && addr_eq(&session->to, &e->addr) &&
            (!has_server || io_is_silent(session->io)));
}

/* May a withdrawn endpoint have returned, without a server to say so? */
static bool may_have_returned(const struct cluster_view *v, size_t i, bool has_server)
{
    return !v->set->has_one_holder && (!has_server || v->set->endpoints[i].is_last_resort ||
                                       !v->blocks[i]->withdrawn.is_by_server);
}

/* A caller that has been idle may have missed a failover. */
static void await_if_overdue(const struct cluster_view *v, size_t i)
{
    struct withdrawn_state *s = &v->blocks[i]->withdrawn;
    const bool is_brief = i < v->set->count || RELAXED_GET(s->has_failed) ||
                          endpoint_reported(v->blocks[i], CAUSE_LOST | CAUSE_AWAY, v->now_ms);

    if (v->now_ms - RELAXED_GET(s->next_probe_ms) < OVERDUE_MS)
        return;
    atomic_store(&s->awaited_until_ms, v->now_ms + (is_brief ? AWAITED_BRIEFLY_MS : AWAITED_MS));
    atomic_store(&v->table->awaited_until_ms, v->now_ms + AWAITED_MS);
}

/* Only a probe shows whether the server's holder was promoted later than the one that was found. */
static bool differs_from_server(const struct cluster_view *v)
{
    return v->set->has_one_holder && v->set->count > 0 && v->listed->set->count > 0 &&
           v->blocks[0] != v->listed->blocks[0];
}

bool withdrawn_probe(struct worker *w, const struct cluster *c, struct str identity,
                     const struct withdrawn_session *session)
{
    const struct upstream_target call = {
        .cluster = c, .identity = identity, .protocol = UPSTREAM_TCP};
    const bool has_server = RELAXED_GET(w->proxy->clusters->has_server);
    struct cluster_view *v = worker_view(w, c);
    bool is_seeking, watches_role;

    if (!v->set || v->set->withdrawn_count == 0)
        return false;
    /* An agent that was replaced does not learn that the server has gone. */
    watches_role = v->set->has_one_holder &&
                   (w->draining || !withdrawn_is_server_informed(v->table, v->now_ms) ||
                    withdrawn_is_server_late(v));
    if (v->set->has_one_holder && !watches_role)
        withdrawn_forget_rejected(w, v);
    endpoint_uses_refresh(v, c, v->now_ms);
    is_seeking = !withdrawn_has_serving(v, NULL);
    watches_role |= differs_from_server(v) || (v->set->has_one_holder && is_seeking);
    for (size_t i = 0; i < v->set->count + v->set->withdrawn_count; i++) {
        const struct endpoint *e = &v->set->endpoints[i];
        const bool is_watched = watches_role && e->is_mesh && !e->ignores_health;
        const bool is_sought = e->is_withdrawn && withdrawn_may_try(v, i) &&
                               (is_seeking || may_have_returned(v, i, has_server));
        const bool is_urgent = e->is_withdrawn && (is_seeking || is_watched);

        if (is_watched)
            await_if_overdue(v, i);
        if ((is_watched || is_sought ||
             (!e->is_withdrawn && is_holder_in_doubt(v, i, has_server, session))) &&
            take_turn(w, v->blocks[i], v->now_ms))
            start(w, v, i, &call, is_sought, is_urgent ? WITHDRAWN_SEEK_MS : EVERY_MS);
    }
    return is_seeking || watches_role;
}

void withdrawn_probe_serving(struct worker *w, const struct cluster *c, struct str identity)
{
    const struct upstream_target call = {
        .cluster = c, .identity = identity, .protocol = UPSTREAM_TCP};
    struct cluster_view *v = worker_view(w, c);

    if (!v->set || RELAXED_GET(w->proxy->clusters->has_server))
        return;
    for (size_t i = 0; i < v->set->count; i++) {
        if (!v->set->endpoints[i].ignores_health && take_turn(w, v->blocks[i], v->now_ms))
            start(w, v, i, &call, false, EVERY_MS);
    }
}

void withdrawn_probes_close(struct worker *w)
{
    struct list_node *all = &upstream_slot(w)->handshake_probes;

    for (struct list_node *at = all->next; at != all; at = at->next)
        free_probe(CONTAINER(at, struct agent_dial, link)->owner);
    agent_dials_close(all);
}
