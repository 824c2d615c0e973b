#include "proxy/upstream/balance/pick.h"

#include "mesh/base/random.h"
#include "mesh/os/local_address.h"
#include "mesh/snapshot/member_table.h"
#include "proxy/upstream/balance/session.h"
#include "proxy/upstream/upstream.h"

/* Pick an address that has no endpoint. The pick holds its own reference to the block. */
static void pick_address(struct picked *out, const struct addr *a, struct endpoint_block *block)
{
    *out = (struct picked){.addr = *a, .block = block};
}

static void pick_endpoint(struct picked *out, const struct cluster_view *v, size_t i)
{
    v->shown->refs++;
    *out = (struct picked){.endpoint = &v->set->endpoints[i],
                           .addr = v->set->endpoints[i].addr,
                           .block = v->blocks[i],
                           .from = v->shown};
}

/* A picked member gets a set of its own, whose strings point into the member table. */
static void pick_member(struct worker *w, const struct cluster *c, const struct endpoint_set *all,
                        const struct endpoint *e, struct picked *out)
{
    struct endpoint_set *set = endpoint_set_of_members(all->members);
    struct shown_set *shown;

    set->endpoints = ARENA_NEW(&set->part.arena, struct endpoint);
    set->endpoints[set->count++] = *e;
    shown = shown_set_new(w->proxy->clusters, c->name, set);
    *out = (struct picked){
        .endpoint = set->endpoints, .addr = e->addr, .block = shown->blocks[0], .from = shown};
    part_unref(set);
}

/* The kernel knows before the snapshot whether a floating address is here. */
static bool find_dialled(const struct endpoint_set *set, const struct addr *at,
                         struct endpoint *out)
{
    struct member_address m;

    if (!member_table_find(set->members, at, &m) || !m.is_floating)
        return endpoint_set_find(set, at, out);
    if (!local_address_exists(at)) {
        *out = member_endpoint(&m);
        return true;
    }
    for (size_t i = 0; i < set->count; i++) {
        if (set->endpoints[i].addr.port != at->port)
            continue;
        *out = set->endpoints[i];
        out->addr = *at;
        return true;
    }
    return false;
}

/* A member that has left is dialled as a host outside the mesh. */
static bool choose_dialled(struct worker *w, const struct cluster *c, const struct cluster_view *v,
                           const struct addr *original, struct picked *out)
{
    struct endpoint e;

    if (original && v->set && find_dialled(v->set, original, &e))
        pick_member(w, c, v->set, &e, out);
    else if (original)
        pick_address(out, original, cluster_block(w->proxy->clusters, c->name, original));
    return original != NULL;
}

/* Choose the member at this address, if there is one, so that the call uses mutual TLS. */
static bool choose_member(struct worker *w, const struct cluster *c, const struct addr *original,
                          struct picked *out)
{
    const struct listener *l = snapshot_members(w->snap->root);
    const struct endpoint_set *set =
        l ? worker_view(w, snapshot_cluster(w->snap->root, l->tcp[0].clusters[0].cluster))->set
          : NULL;
    struct endpoint e;

    if (!set || !find_dialled(set, original, &e))
        return false;
    pick_member(w, c, set, &e, out);
    return true;
}

static bool is_watched(const struct cluster_view *v, const struct endpoint *e)
{
    /* Another instance may gain a role while the dial waits. */
    return (v->set->has_roles || v->set->count > 1) && !e->is_local && !e->socket.n;
}

static void refresh(struct worker *w, const struct cluster *c, struct cluster_view *v)
{
    endpoint_uses_refresh(v, c, loop_now_ms(w->loop));
    if (v->has_unreachable)
        probes_start(w, v);
}

/* Return the best endpoint that was not tried, of any priority, or else `otherwise`. */
static size_t find_untried(const struct cluster_view *v, uint64_t start,
                           const struct balance_tried *tried, size_t otherwise)
{
    uint64_t best = UINT64_MAX;
    size_t found = otherwise;

    for (size_t k = 0; k < v->set->count; k++) {
        const size_t i = (start % v->set->count + k) % v->set->count;
        const struct endpoint *e = &v->set->endpoints[i];
        const uint64_t rank = (uint64_t)v->use[i] << 32 | e->priority;
        const bool serves =
            v->use[i] == ENDPOINT_USED || (v->use[i] == ENDPOINT_LAST && e->is_deploying);

        if (serves && rank < best && balance_may_take(v, i, tried)) {
            best = rank;
            found = i;
        }
    }
    return found;
}

/* A retry goes to where the application is now. A deploy may have replaced its container. */
static const struct addr *find_application(const struct worker *w, const struct cluster *c,
                                           const struct balance_tried *tried)
{
    const struct cluster *now =
        tried && tried->count ? snapshot_cluster(w->snap->root, c->name) : NULL;

    return now && now->local.family ? &now->local : &c->local;
}

static bool choose(struct worker *w, const struct cluster *c, const struct addr *original,
                   const struct balance_tried *tried, const uint64_t *hash, struct picked *out)
{
    bool is_adaptive, is_trial = false;
    struct cluster_view *v;
    struct addr target;
    size_t i;

    if (c->kind == CLUSTER_NOWHERE)
        return false;
    if (c->target_port && original) {
        /* A request with the entry's Host may come to a virtual address, which is routed here. */
        if (addr_is_virtual(original))
            return false;
        target = *original;
        target.port = c->target_port;
        original = &target;
    }
    if (c->balance == BALANCE_PASSTHROUGH && original && choose_member(w, c, original, out))
        return true;
    v = worker_view(w, c);
    if (c->kind == CLUSTER_ORIGINAL_DST || (c->kind == CLUSTER_LOCAL && !c->local.family)) {
        if (original) /* one block for all addresses, whose number is unbounded */
            pick_address(out, original,
                         endpoint_block_ref(cluster_view_here(v, w->proxy->clusters, c)));
        return original != NULL;
    }
    if (c->balance == BALANCE_DIALLED)
        return choose_dialled(w, c, v, original, out);
    if (c->kind == CLUSTER_LOCAL) {
        /* A link-local address cannot be dialled without its interface. */
        bool is_kept = c->keeps_destination && original && original->port == c->local.port &&
                       !addr_is_loopback(original) && !addr_is_link_local(original);

        pick_address(out, is_kept ? original : find_application(w, c, tried),
                     endpoint_block_ref(cluster_view_here(v, w->proxy->clusters, c)));
        return true;
    }
    refresh(w, c, v);
    i = v->set && v->set->withdrawn_count > 0 ? withdrawn_choose(v, tried) : BALANCE_NONE;
    if (i != BALANCE_NONE) {
        pick_endpoint(out, v, i);
        out->is_watched = !out->endpoint->is_local;
        return true;
    }
    is_adaptive = c->is_adaptive && v->set && v->set->count > 1;
    i = is_adaptive ? adaptive_pick(v, c, &w->rng, tried, &is_trial)
                    : balance_pick(v, c->balance, &w->rng, hash, tried);
    if (i == BALANCE_NONE)
        return false;
    if (tried && tried->was_refused && !balance_may_take(v, i, tried))
        i = find_untried(v, hash ? *hash : random_next(&w->rng), tried, i);
    pick_endpoint(out, v, i);
    out->adaptive_view = is_adaptive ? v : NULL;
    out->is_trial = is_trial;
    out->is_watched = is_watched(v, out->endpoint);
    return true;
}

bool pick_begin(struct worker *w, const struct cluster *c, const struct addr *original,
                const struct balance_tried *tried, const uint64_t *hash, struct picked *out)
{
    if (!choose(w, c, original, tried, hash, out))
        return false;
    endpoint_block_begin(out->block);
    return true;
}

bool pick_begin_session(struct worker *w, const struct cluster *c, uint64_t id, struct picked *out)
{
    struct cluster_view *v = worker_view(w, c);
    size_t i;

    refresh(w, c, v);
    i = session_find(v, id, loop_now_ms(w->loop));
    if (i == BALANCE_NONE)
        return false;
    pick_endpoint(out, v, i);
    out->is_watched = is_watched(v, out->endpoint);
    endpoint_block_begin(out->block);
    return true;
}

bool pick_has_session(struct worker *w, const struct cluster *c, uint64_t id)
{
    return session_find(worker_view(w, c), id, loop_now_ms(w->loop)) != BALANCE_NONE;
}

bool pick_begin_again(struct worker *w, const struct cluster *c, const struct addr *at,
                      struct picked *out)
{
    const struct cluster_view *v = worker_view(w, c);

    for (size_t i = 0; v->set && i < v->set->count + v->set->withdrawn_count; i++) {
        if (!addr_eq(&v->set->endpoints[i].addr, at))
            continue;
        pick_endpoint(out, v, i);
        endpoint_block_begin(out->block);
        return true;
    }
    return false;
}

/* An endpoint that the balancer would avoid is the last resort. */
static size_t find_passing(const struct cluster_view *v, uint64_t start,
                           const struct balance_tried *tried, pick_test_fn *passes, void *arg)
{
    size_t found = BALANCE_NONE;

    for (size_t k = 0; k < v->set->count; k++) {
        size_t i = (start % v->set->count + k) % v->set->count;

        if (!passes(arg, &v->set->endpoints[i].addr))
            continue;
        if (balance_may_take(v, i, tried))
            return i;
        found = i;
    }
    return found;
}

bool pick_restrict(struct worker *w, const struct cluster *c, const struct balance_tried *tried,
                   const uint64_t *hash, pick_test_fn *passes, void *arg, struct picked *p)
{
    bool is_balanced =
        p->endpoint && c->balance != BALANCE_DIALLED && c->balance != BALANCE_PASSTHROUGH;
    struct cluster_view *v;
    size_t i;

    if (passes(arg, &p->addr))
        return true;
    pick_end(p);
    if (!is_balanced)
        return false;
    v = worker_view(w, c);
    i = find_passing(v, hash ? *hash : random_next(&w->rng), tried, passes, arg);
    if (i == BALANCE_NONE)
        return false;
    pick_endpoint(p, v, i);
    endpoint_block_begin(p->block);
    return true;
}

void pick_begin_at(struct worker *w, const struct cluster *c, const struct addr *at,
                   struct picked *out)
{
    pick_address(out, at, cluster_block(w->proxy->clusters, c->name, at));
    endpoint_block_begin(out->block);
}

void pick_observe(const struct picked *p, struct adaptive_call *call)
{
    if (p->adaptive_view)
        adaptive_begin(call, p->adaptive_view, p->block, p->is_trial);
}

void pick_end(struct picked *p)
{
    if (!p->block)
        return;
    endpoint_block_end(p->block);
    pick_forget(p);
}

void pick_keep(struct picked *to, const struct picked *from)
{
    struct picked before = *to;

    *to = *from;
    if (to->from)
        to->from->refs++;
    else if (to->block)
        endpoint_block_ref(to->block);
    pick_forget(&before);
}

void pick_forget(struct picked *kept)
{
    if (kept->from)
        shown_set_unref(kept->from);
    else
        endpoint_block_unref(kept->block);
    *kept = (struct picked){0};
}

bool pick_has_others(struct worker *w, const struct cluster *c, const struct addr *tried)
{
    const struct cluster_view *v = worker_view(w, c);

    if (!v->set || v->set->count == 0 || c->balance == BALANCE_DIALLED)
        return false;
    return v->set->count > 1 || (c->kind == CLUSTER_ENDPOINTS && !endpoint_set_has(v->set, tried));
}

bool pick_has_withdrawn(struct worker *w, const struct cluster *c,
                        const struct balance_tried *tried)
{
    const struct cluster_view *v = worker_view(w, c);
    struct balance_tried after_failure = *tried;

    after_failure.was_refused = true;
    after_failure.may_repeat = false;
    return v->set && withdrawn_choose(v, &after_failure) != BALANCE_NONE;
}

bool pick_find_dialled(struct worker *w, const struct cluster *c, const struct addr *at,
                       struct endpoint *out)
{
    const struct cluster_view *v = worker_view(w, c);

    return v->set && endpoint_set_find(v->set, at, out);
}

bool pick_has_dialled(struct worker *w, const struct cluster *c, const struct addr *at)
{
    const struct cluster_view *v = worker_view(w, c);

    return v->set && endpoint_set_has(v->set, at);
}
