#include "mesh/compile/endpoints.h"

#include "mesh/compile/parts.h"
#include "mesh/compile/passthrough.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/instance_state.h"
#include "mesh/schema/locality.h"
#include "mesh/schema/role.h"

#define NOWHERE   UINT32_MAX /* not within any locality that has a share */
#define DISTANCES 5u         /* 0 to 4 */
#define ELSEWHERE 3u
#define LAST      4u /* elsewhere, and not where the caller's region fails over to */

/* ---- shares of localities ---- */

static uint32_t share_of(const struct locality_rule *r, struct str text)
{
    struct locality l = locality_of(text);

    for (size_t i = 0; i < r->share_count; i++) {
        if (locality_is_within(&l, r->shares[i].within))
            return (uint32_t)i;
    }
    return NOWHERE;
}

static void copy_shares(struct endpoint_set *set, const struct locality_rule *r)
{
    uint32_t *shares = ARENA_ARRAY(&set->part.arena, r->share_count, uint32_t);

    for (size_t i = 0; i < r->share_count; i++)
        shares[i] = r->shares[i].share;
    set->shares = shares;
    set->share_count = r->share_count;
}

/* ---- priorities ---- */

struct str compile_place_label(const struct labels *labels, const struct locality *place,
                               struct str network, struct str key)
{
    struct str value = labels_get(labels, key);

    if (value.n)
        return value;
    return str_eq(key, STR(NETWORK_LABEL)) ? network : locality_label(place, key);
}

/* Count the labels from the first that differs. */
static uint32_t label_rank(const struct locality_rule *r, const struct workload *w,
                           const struct locality *place)
{
    for (size_t i = 0; i < r->label_count; i++) {
        if (!str_eq(r->labels[i].value,
                    compile_place_label(&w->labels, place, w->network, r->labels[i].key)))
            return (uint32_t)(r->label_count - i);
    }
    return 0;
}

static uint32_t distance_rank(const struct locality_rule *r, const struct locality *place)
{
    struct locality caller = locality_of(r->caller);
    uint32_t distance = locality_distance(&caller, place);

    if (distance != ELSEWHERE || !r->has_failover)
        return distance;
    return str_eq(r->failover_to, place->region) ? ELSEWHERE : LAST;
}

static uint32_t rank_of(const struct locality_rule *r, const struct workload *w)
{
    struct locality place = locality_of(w->locality);
    uint32_t rank = label_rank(r, w, &place);

    return r->by_distance ? rank * DISTANCES + distance_rank(r, &place) : rank;
}

/* ---- endpoints ---- */

/* Find the workload's own port of this name. */
static const struct service_port *port_of(const struct workload *w, struct str name)
{
    for (size_t i = 0; i < w->port_count; i++) {
        if (str_eq(w->ports[i].name, name))
            return &w->ports[i];
    }
    return NULL;
}

/* Return both identities of a registered workload that is changing its account, or nothing. */
static struct str both_identities(const struct workload *w, struct arena *a)
{
    const struct str former = labels_get(&w->labels, STR(FORMER_ACCOUNT_LABEL));
    struct str prefix = w->identity;

    if (w->host_id.n == 0 || !identity_label_ok(former))
        return STR_NONE;
    while (prefix.n > 0 && prefix.p[prefix.n - 1] != '/')
        prefix.n--;
    return arena_printf(a, "%.*s %.*s%.*s", STR_ARG(w->identity), STR_ARG(prefix), STR_ARG(former));
}

static uint16_t target_of(const struct endpoint_rule *r, const struct service_port *port)
{
    return port && port->target_port ? port->target_port : r->target_port;
}

static void fill_endpoint(const struct cluster *c, struct arena *a, const struct workload *w,
                          const struct addr *at, const struct service_port *port,
                          struct endpoint *e)
{
    const struct endpoint_rule *r = c->rule;
    struct workload_labels who;

    e->addr = *at;
    e->addr.port = w->socket.n ? 0 : target_of(r, port);
    e->socket = arena_str(a, w->socket);
    e->is_mesh = w->is_mesh && !(port && port->is_plain);
    e->is_local = w->host_id.n && str_eq(w->host_id, r->host_id);
    e->is_gateway = w->is_gateway;
    e->is_last_resort = w->is_last_resort;
    e->is_deploying = w->is_deploying;
    e->marked_until_ms = c->is_adaptive ? w->marked_until_ms : 0;
    e->is_unhealthy = w->withdrawn.n > 0;
    e->is_standby = instance_state_of(w->withdrawn) == INSTANCE_STANDBY;
    e->is_superseded = instance_state_of(w->withdrawn) == INSTANCE_SUPERSEDED;
    e->weight = MAX(w->weight, 1u);
    e->locality = arena_str(a, w->locality);
    e->identity = arena_str(a, w->identity);
    e->identities = both_identities(w, a);
    if (w->is_relayed) {
        e->relayed_to = arena_str(a, w->network);
        e->sni = passthrough_relayed(a, c->sni, w->network);
    }
    e->host = arena_str(a, w->host.n ? w->host : STR("unknown"));
    compile_who_is(a, &w->labels, w->name, w->ns, &who);
    e->workload = who.workload;
    e->workload_ns = who.ns;
    e->app = who.app;
    e->version = who.version;
    e->canonical_service = who.canonical_service;
    e->canonical_revision = who.canonical_revision;
    e->network = who.network.n || !w->network.n ? who.network : arena_str(a, w->network);
}

static size_t addresses_of(const struct workload *w, const struct map *names,
                           const struct addr **out)
{
    const struct name_addresses *found =
        w->dns_name.n && names ? map_get(names, w->dns_name) : NULL;

    *out = !w->dns_name.n          ? &w->address
           : !found                ? NULL
           : w->uses_first_address ? &found->first
                                   : found->addrs;
    return !w->dns_name.n          ? 1
           : !found                ? 0
           : w->uses_first_address ? MIN(found->count, 1u)
                                   : found->count;
}

/* Workloads behind one gateway become one endpoint, because a connection may reach any of them. */
static bool merge_into_gateway(struct endpoint_set *set, const struct endpoint *e)
{
    for (size_t i = 0; i < set->count; i++) {
        struct endpoint *o = &set->endpoints[i];
        struct str *const known[] = {&o->workload, &o->workload_ns,       &o->app,
                                     &o->version,  &o->canonical_service, &o->canonical_revision};
        const struct str *const also[] = {
            &e->workload, &e->workload_ns,       &e->app,
            &e->version,  &e->canonical_service, &e->canonical_revision};

        if (!addr_eq(&o->addr, &e->addr) || !str_eq(o->sni, e->sni) || o->rank != e->rank ||
            o->share != e->share || o->is_last_resort != e->is_last_resort)
            continue;
        o->weight = o->weight > UINT32_MAX - e->weight ? UINT32_MAX : o->weight + e->weight;
        for (size_t k = 0; k < COUNT(known); k++) {
            if (str_eq(*known[k], *also[k]))
                continue;
            *known[k] = STR("unknown");
            o->is_mixed = true;
        }
        return true;
    }
    return false;
}

/* A gateway that has other workloads behind it tries the withdrawn ones by itself. */
static bool is_redundant(const struct endpoint_set *set, const struct workload *w,
                         const struct endpoint *e)
{
    for (size_t i = 0; w->withdrawn.n && i < set->count; i++) {
        if (addr_eq(&set->endpoints[i].addr, &e->addr))
            return true;
    }
    return false;
}

static bool is_selected(const struct endpoint_rule *r, const struct workload *w,
                        const struct service_port *port)
{
    const struct labels wanted = {r->subset, r->subset_count};

    if (r->is_passed && (w->is_gateway || w->is_foreign || !w->is_mesh || (port && port->is_plain)))
        return false;
    return str_eq(w->service, r->service) && !(port && port->is_anothers) &&
           labels_match(&w->labels, &wanted);
}

static void add_endpoints(struct endpoint_set *set, const struct cluster *c,
                          const struct workload *w, const struct map *names)
{
    const struct endpoint_rule *r = c->rule;
    const struct service_port *port = port_of(w, r->port);
    const struct locality_rule *l = &r->locality;
    uint32_t share = l->use == LOCALITY_SHARES ? share_of(l, w->locality) : 0;
    const struct addr *addrs;
    size_t count = addresses_of(w, names, &addrs);

    if (!is_selected(r, w, port) || share == NOWHERE)
        return;
    for (size_t i = 0; i < count; i++) {
        struct endpoint *e = &set->endpoints[set->count];

        fill_endpoint(c, &set->part.arena, w, &addrs[i], port, e);
        e->share = share;
        e->ignores_health = (r->min_health_percent > 0 && !set->has_roles) ||
                            (w->is_gateway && w->refusing_port == 0);
        if (l->use == LOCALITY_PRIORITIES)
            e->rank = rank_of(l, w);
        if (!w->is_gateway || (!is_redundant(set, w, e) && !merge_into_gateway(set, e)))
            set->count++;
    }
}

/* An instance that does not answer may only be busy. It keeps its connections until another has the
 * role. */
static void find_demoted(struct endpoint_set *set, const struct endpoint_rule *r,
                         struct workload *const *workloads, size_t count)
{
    size_t cap = 0;

    for (size_t i = 0; i < count; i++) {
        const struct workload *w = workloads[i];

        if (!workload_is_unhealthy(w) || !role_is_set(&w->labels) ||
            !is_selected(r, w, port_of(w, r->port)) ||
            (set->count == 0 && instance_state_of(w->withdrawn) != INSTANCE_STANDBY))
            continue;
        set->demoted = compile_room(&set->part.arena, set->demoted, set->demoted_count, &cap,
                                    sizeof(struct addr));
        set->demoted[set->demoted_count++] =
            addr_with_port(w->address, target_of(r, port_of(w, r->port)));
    }
}

/* When most checks fail at once, they more likely test a common dependency than each instance. */
static bool uses_unhealthy(const struct endpoint_rule *r, struct workload *const *workloads,
                           size_t count)
{
    size_t all = 0, healthy = 0;

    for (size_t i = 0; i < count && r->min_health_percent > 0; i++) {
        const struct workload *w = workloads[i];

        if (!is_selected(r, w, port_of(w, r->port)) ||
            (r->locality.use == LOCALITY_SHARES && share_of(&r->locality, w->locality) == NOWHERE))
            continue;
        all += w->withdrawn.n == 0 || workload_is_unhealthy(w);
        healthy += w->withdrawn.n == 0;
    }
    return healthy * 100 < all * r->min_health_percent;
}

static size_t count_addresses(struct workload *const *workloads, size_t count,
                              const struct map *names)
{
    const struct addr *addrs;
    size_t n = 0;

    for (size_t i = 0; i < count; i++)
        n += addresses_of(workloads[i], names, &addrs);
    return n;
}

/* Drop the marks if they cover more than half of the cluster. The servers keep to that limit too,
 * but they know nothing of this caller's part of the service, and learn of a withdrawal later. */
static void limit_marks(struct endpoint_set *set)
{
    size_t usable = 0, marked = 0;

    for (const struct endpoint *e = set->endpoints; e < set->endpoints + set->count; e++) {
        if (e->is_last_resort || e->is_unhealthy)
            continue;
        usable++;
        marked += e->marked_until_ms > 0;
    }
    for (size_t i = 0; 2 * marked > usable && i < set->count; i++)
        set->endpoints[i].marked_until_ms = 0;
}

/* Would the workload's agent see the name that this cluster calls, and refuse it? */
static bool would_refuse(const struct cluster *c, const struct workload *w)
{
    const struct endpoint_rule *r = c->rule;
    const struct service_port *port = port_of(w, r->port);
    const struct endpoint e = {.is_mesh = w->is_mesh && !(port && port->is_plain)};

    return e.is_mesh && c->forward_to.n == 0 &&
           (r->is_passed ||
            (cluster_uses_mesh_tls(c, &e) && str_starts(c->sni, STR("outbound_.")))) &&
           (w->refusing_port == 0 || w->refusing_port == target_of(r, port));
}

/* minHealthPercent does not apply to an instance that is not checked yet, and its agent would not
 * be asked to refuse. */
static void add_withdrawn(struct endpoint_set *set, const struct cluster *c,
                          struct workload *const *workloads, size_t count, const struct map *names,
                          bool fails_open)
{
    const bool ignores_health = c->rule->min_health_percent > 0 && !set->has_roles;
    const size_t serving = set->count;

    for (size_t i = 0; i < count; i++) {
        const struct workload *w = workloads[i];

        if (!workload_may_be_tried(w) || !would_refuse(c, w) ||
            (fails_open && workload_is_unhealthy(w)) ||
            (ignores_health &&
             (w->is_gateway || instance_state_of(w->withdrawn) == INSTANCE_UNCHECKED)))
            continue;
        add_endpoints(set, c, w, names);
    }
    set->withdrawn = set->endpoints + serving;
    set->withdrawn_count = set->count - serving;
    set->count = serving;
    for (size_t i = 0; i < set->withdrawn_count; i++) {
        set->withdrawn[i].is_withdrawn = true;
        set->withdrawn[i].is_unhealthy = false;
    }
}

/* May all endpoints stand for one instance? */
static bool lead_to_one(const struct endpoint_set *set)
{
    for (size_t i = 1; i < set->count; i++) {
        if (!endpoints_are_twins(&set->endpoints[0], &set->endpoints[i]))
            return false;
    }
    return true;
}

static bool has_exclusive_role(const struct endpoint_rule *r, struct workload *const *workloads,
                               size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(workloads[i]->service, r->service) && role_is_exclusive(&workloads[i]->labels))
            return true;
    }
    return false;
}

static uint64_t highest_term(const struct endpoint_rule *r, struct workload *const *workloads,
                             size_t count)
{
    uint64_t term = 0;

    for (size_t i = 0; i < count; i++) {
        if (str_eq(workloads[i]->service, r->service))
            term = MAX(term, workloads[i]->role_term);
    }
    return term;
}

struct endpoint_set *compile_endpoints(const struct cluster *c, struct workload *const *workloads,
                                       size_t count, const struct map *names)
{
    const struct endpoint_rule *r = c->rule;
    struct endpoint_set *set = part_new(sizeof(struct endpoint_set));
    bool fails_open;

    for (size_t i = 0; i < count && !set->has_roles; i++)
        set->has_roles =
            role_is_set(&workloads[i]->labels) && str_eq(workloads[i]->service, r->service);
    fails_open = !set->has_roles && uses_unhealthy(r, workloads, count);
    set->cluster = arena_str(&set->part.arena, c->name);
    set->endpoints = ARENA_ARRAY(&set->part.arena, count_addresses(workloads, count, names) + 1,
                                 struct endpoint);
    set->ring_kind = r->ring_kind;
    set->ring_size = r->ring_size;
    set->warmup = r->warmup;
    for (size_t i = 0; i < count; i++) {
        if (workloads[i]->withdrawn.n == 0 || (fails_open && workload_is_unhealthy(workloads[i])))
            add_endpoints(set, c, workloads[i], names);
    }
    limit_marks(set);
    set->has_one_holder =
        set->has_roles && lead_to_one(set) && has_exclusive_role(r, workloads, count);
    if (set->has_one_holder)
        set->role_term = highest_term(r, workloads, count);
    if (set->has_roles)
        find_demoted(set, r, workloads, count);
    if (r->locality.use == LOCALITY_SHARES)
        copy_shares(set, &r->locality);
    if (r->locality.use == LOCALITY_PRIORITIES)
        endpoint_set_prioritize(set);
    add_withdrawn(set, c, workloads, count, names, fails_open);
    return set;
}
