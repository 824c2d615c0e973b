/* Multiple networks without routes between them. A host reaches the workloads of another network
 * through that network's gateways, which find the service by the SNI and forward the mutual TLS
 * connection unchanged.
 *
 * For a caller, a gateway is one endpoint with the total weight of all workloads behind it that
 * have the same labels and locality. Workloads without a network, or in a network without a
 * gateway, are dialled directly.
 *
 * Source:    Istio, multi-network.
 */
#include "mesh/catalog/parts.h"

#include "mesh/base/buf.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/document/decode.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"

/* ---- gateways ---- */

static bool is_auto_passthrough(const struct gateway_server *s)
{
    return s->tls && s->tls->mode == SERVER_TLS_AUTO_PASSTHROUGH;
}

static void add_gateway(struct catalog *c, const struct registered *r, const struct addr *ip,
                        uint16_t port)
{
    struct network_gateway *g = &c->gateways[c->gateway_count++];

    g->network = arena_str(&c->arena, labels_get(&r->service.labels, STR(NETWORK_LABEL)));
    g->at = *ip;
    g->own_at = r->address;
    g->at.port = g->own_at.port = port;
    g->is_relay = str_eq(labels_get(&r->service.labels, STR(RELAY_LABEL)), STR("true"));
    g->is_last_resort = r->is_last_resort;
}

/* Use the gateway's external addresses, or else the host's own. */
static void add_server(struct catalog *c, const struct registered *r, uint16_t port)
{
    const struct local_service *s = &r->service;

    for (size_t i = 0; i < s->other_address_count; i++)
        add_gateway(c, r, &s->other_addresses[i], port);
    if (s->other_address_count == 0)
        add_gateway(c, r, &r->address, port);
}

static void add_gateways_of(struct catalog *c, const struct registered *r)
{
    for (size_t i = 0; i < c->object_count; i++) {
        const struct gateway *g = c->objects[i]->spec;

        if (c->objects[i]->meta.kind->id != KIND_GATEWAY ||
            !gateway_reaches(c->objects[i], r->service.ns) ||
            !entitlement_selects_gateway(&r->service, c->objects[i]->meta.ns, &g->selector))
            continue;
        for (size_t k = 0; k < g->servers_count; k++) {
            if (is_auto_passthrough(&g->servers[k]) &&
                g->servers[k].port.number) /* 0: a unix socket */
                add_server(c, r, (uint16_t)g->servers[k].port.number);
        }
    }
}

static bool is_of_network(const struct registered *r)
{
    return r->service.is_gateway && labels_get(&r->service.labels, STR(NETWORK_LABEL)).n > 0;
}

void catalog_find_gateways(struct catalog *c, const struct catalog_input *in)
{
    size_t servers = 0, addresses = 0;

    for (size_t i = 0; i < c->object_count; i++) {
        const struct gateway *g = c->objects[i]->spec;

        for (size_t k = 0; c->objects[i]->meta.kind->id == KIND_GATEWAY && k < g->servers_count;
             k++)
            servers += is_auto_passthrough(&g->servers[k]);
    }
    if (servers == 0)
        return;
    for (size_t i = 0; i < in->registered_count; i++)
        addresses += is_of_network(&in->registered[i])
                         ? in->registered[i].service.other_address_count + 1
                         : 0;
    c->gateways = ARENA_ARRAY(&c->arena, servers * addresses + 1, struct network_gateway);
    for (size_t i = 0; i < in->registered_count; i++) {
        if (is_of_network(&in->registered[i]))
            add_gateways_of(c, &in->registered[i]);
    }
}

/* ---- what a gateway leads to ---- */

/* A declared address may lead to any gateway of its network. Istio's pass the refusal of
 * a single instance on. */
static bool do_all_refuse(const struct catalog_input *in, struct str network)
{
    bool has_any = false;

    for (size_t i = 0; i < in->registered_count; i++) {
        const struct local_service *s = &in->registered[i].service;

        if (!model_is_gateway(s) || !str_eq(labels_get(&s->labels, STR(NETWORK_LABEL)), network))
            continue;
        if (!s->is_refusing)
            return false;
        has_any = true;
    }
    return has_any;
}

void catalog_mark_refusing_gateways(struct catalog *c, const struct catalog_input *in)
{
    for (size_t i = 0; i < c->gateway_count; i++)
        c->gateways[i].is_refusing = do_all_refuse(in, c->gateways[i].network);
}

static bool host_matches(const struct object *gateway, struct str wanted, const struct service *s)
{
    struct str ns;

    if (str_cut(&wanted, '/', &ns) && !str_eq(ns, STR("*")) &&
        !str_eq(str_eq(ns, STR(".")) ? gateway->meta.ns : ns, s->ns))
        return false;
    return match_host_covers(wanted, s->fqdn);
}

bool catalog_passes(const struct object *gateway, const struct gateway_server *server,
                    const struct service *s)
{
    if (!is_auto_passthrough(server) || s->is_external || s->is_original_dst || s->is_named)
        return false;
    for (size_t i = 0; i < server->hosts_count; i++) {
        if (host_matches(gateway, server->hosts[i], s))
            return true;
    }
    return false;
}

/* ---- how callers reach workloads ---- */

/* A remote network with gateways, in which the service has workloads. */
struct remote_network {
    size_t gateway_count; /* that share its traffic */
    bool is_refusing;     /* its gateways are */
    /* of the service's workloads there, separated by spaces: any may respond */
    struct str identities;
};

/* Remote workloads that a caller cannot distinguish. */
struct group {
    struct remote_network *where;
    const struct workload *first;
    uint64_t weight, last_weight; /* of the normal and of the last-resort workloads */
    uint64_t withdrawn_weight;    /* of those that may be tried when no other serves */
};

struct reach {
    const struct catalog *all;
    struct str network; /* of the caller */
    struct arena *arena;
    struct map networks; /* name -> struct elsewhere * */
    struct map groups;   /* group_key() -> struct group * */
    bool has_relays;     /* the caller's network has relays, which lead to all others */
    bool has_addresses;  /* some workload of the service can be dialled */
    uint64_t scale;      /* multiplies all weights, so that each gateway's share is an integer */
    struct workload **out;
    size_t count;
};

static const struct network_gateway *find_gateway(const struct catalog *all, struct str network)
{
    for (size_t i = 0; i < all->gateway_count; i++) {
        if (str_eq(all->gateways[i].network, network))
            return &all->gateways[i];
    }
    return NULL;
}

/* Report whether callers use this gateway to reach the network. */
static bool leads_to(const struct reach *r, const struct network_gateway *g, struct str network)
{
    return r->has_relays ? g->is_relay && str_eq(g->network, r->network)
                         : str_eq(g->network, network);
}

/* Last-resort gateways count only if there are no others. */
static size_t count_gateways(const struct reach *r, struct str network)
{
    size_t live = 0, every = 0;

    for (size_t i = 0; i < r->all->gateway_count; i++) {
        const struct network_gateway *g = &r->all->gateways[i];

        live += leads_to(r, g, network) && !g->is_last_resort;
        every += leads_to(r, g, network);
    }
    return live ? live : every;
}

static uint64_t common_multiple(uint64_t a, uint64_t b)
{
    uint64_t x = a, y = b;

    while (y) {
        uint64_t rest = x % y;

        x = y;
        y = rest;
    }
    return a / x * b;
}

/* Returns NULL if callers dial the workload directly. */
static struct remote_network *find_remote_network(struct reach *r, const struct workload *w)
{
    const struct network_gateway *first;
    struct remote_network *e;
    size_t gateways;

    /* A caller without a network uses gateways only if nothing else leads to the service. */
    if (!w->network.n || (!r->network.n && r->has_addresses) || str_eq(w->network, r->network))
        return NULL;
    e = map_get(&r->networks, w->network);
    first = e ? NULL : find_gateway(r->all, w->network);
    if (!first)
        return e;
    gateways = count_gateways(r, w->network);
    e = ARENA_NEW(r->arena, struct remote_network);
    e->gateway_count = gateways;
    e->is_refusing = first->is_refusing;
    map_put(&r->networks, w->network, e);
    r->scale = common_multiple(r->scale, gateways);
    return e;
}

/* A gateway routes only mutual TLS, by its SNI. */
static bool can_pass_gateway(const struct workload *w, const struct service_port *p)
{
    return w->is_mesh && !p->is_plain && !p->is_anothers;
}

static struct str group_key(struct reach *r, const struct workload *w)
{
    struct buf b;
    struct str key;

    buf_init(&b, LIMIT_RESOURCE_BYTES);
    buf_printf(&b, "%.*s\n%.*s\n", STR_ARG(w->network), STR_ARG(w->locality));
    for (size_t i = 0; i < w->port_count; i++)
        buf_addc(&b, can_pass_gateway(w, &w->ports[i]) ? '+' : '-');
    for (size_t i = 0; i < w->labels.count; i++)
        buf_printf(&b, "\n%.*s=%.*s", STR_ARG(w->labels.items[i].key),
                   STR_ARG(w->labels.items[i].value));
    key = arena_str(r->arena, buf_str(&b));
    buf_done(&b);
    return key;
}

static void add_to_group(struct reach *r, struct remote_network *e, const struct workload *w)
{
    struct str key = group_key(r, w);
    struct group *g = map_get(&r->groups, key);

    if (!g) {
        g = ARENA_NEW(r->arena, struct group);
        *g = (struct group){.where = e, .first = w};
        map_put(&r->groups, key, g);
    }
    if (g->first->withdrawn.n)
        g->first = w;
    if (w->withdrawn.n)
        g->withdrawn_weight += w->weight;
    else
        *(w->is_last_resort ? &g->last_weight : &g->weight) += w->weight;
    if (w->identity.n && !str_has_word(e->identities, w->identity))
        e->identities = arena_printf(r->arena, "%.*s%s%.*s", STR_ARG(e->identities),
                                     e->identities.n ? " " : "", STR_ARG(w->identity));
}

static uint32_t scaled(uint64_t weight, uint64_t scale)
{
    return (uint32_t)MIN(MAX(weight * scale, 1u), (uint64_t)UINT32_MAX);
}

static bool has_address(const struct workload *w)
{
    return w->address.family || w->dns_name.n > 0;
}

static void add_direct(struct reach *r, struct workload *w)
{
    bool is_foreign = r->network.n && w->network.n && !str_eq(w->network, r->network);
    struct workload *copy = w;

    if (!has_address(w))
        return; /* only a gateway would lead there */
    if (r->scale > 1 || is_foreign) {
        copy = ARENA_NEW(r->arena, struct workload);
        *copy = *w;
        copy->is_foreign = is_foreign;
        copy->weight = scaled(w->weight, r->scale);
    }
    r->out[r->count++] = copy;
}

static void add_gateway_for(struct reach *r, const struct group *g,
                            const struct network_gateway *gateway)
{
    const uint64_t serving = g->weight ? g->weight : g->last_weight;
    struct workload *w = ARENA_NEW(r->arena, struct workload);

    *w = *g->first;
    w->host_id = w->host = w->socket = STR_NONE;
    w->is_member = w->uses_first_address = false;
    w->other_address_count = 0;
    w->marked_until_ms = 0;
    w->is_gateway = w->is_mesh = true;
    w->is_relayed = r->has_relays;
    w->is_last_resort = gateway->is_last_resort || (serving > 0 && g->weight == 0);
    /* Not as unhealthy: the gateway applies minHealthPercent, and ends a standby's sessions. */
    w->withdrawn = serving > 0 ? STR_NONE : STR(WITHDRAWN_DRAINED);
    w->refusing_port = g->where->is_refusing ? gateway->at.port : 0;
    w->identity = g->where->identities;
    w->weight = scaled(serving ? serving : g->withdrawn_weight, r->scale / g->where->gateway_count);
    if (!r->has_relays && gateway->locality.n > 0)
        w->locality = gateway->locality;
    w->address = r->has_relays ? gateway->own_at : gateway->at;
    w->address.port = 0;
    w->dns_name = r->has_relays ? STR_NONE : gateway->dns_name;
    w->ports = ARENA_ARRAY(r->arena, w->port_count + 1, struct service_port);
    for (size_t i = 0; i < w->port_count; i++) {
        w->ports[i] = g->first->ports[i];
        w->ports[i].is_anothers = !can_pass_gateway(g->first, &w->ports[i]);
        w->ports[i].is_plain = false;
        w->ports[i].target_port = gateway->at.port;
    }
    r->out[r->count++] = w;
}

static void reach_all(struct reach *r, const struct service *s)
{
    const struct map_entry *e;

    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];
        struct remote_network *where = find_remote_network(r, w);

        if (where && (!w->withdrawn.n || (where->is_refusing && workload_may_be_tried(w))))
            add_to_group(r, where, w);
    }
    r->out = ARENA_ARRAY(r->arena, s->workload_count + r->groups.count * r->all->gateway_count + 1,
                         struct workload *);
    for (size_t i = 0; i < s->workload_count; i++) {
        if (!find_remote_network(r, s->workloads[i]))
            add_direct(r, s->workloads[i]);
    }
    for (size_t i = 0; (e = map_each(&r->groups, &i));) {
        const struct group *g = e->value;

        for (size_t k = 0; k < r->all->gateway_count; k++) {
            if (leads_to(r, &r->all->gateways[k], g->first->network))
                add_gateway_for(r, g, &r->all->gateways[k]);
        }
    }
}

struct workload **catalog_reach(const struct catalog *all, const struct service *s,
                                struct str network, struct arena *a, size_t *count)
{
    struct reach r = {.all = all, .network = network, .arena = a, .scale = 1};

    *count = s->workload_count;
    if (!s->has_networks)
        return s->workloads;
    for (size_t i = 0; network.n && i < all->gateway_count; i++)
        r.has_relays |= all->gateways[i].is_relay && str_eq(all->gateways[i].network, network);
    for (size_t i = 0; i < s->workload_count && !r.has_addresses; i++)
        r.has_addresses = has_address(s->workloads[i]);
    map_init(&r.networks);
    map_init(&r.groups);
    reach_all(&r, s);
    map_done(&r.groups);
    map_done(&r.networks);
    *count = r.count;
    return r.out;
}

struct str catalog_network_of(const struct viewer *v)
{
    struct str network = v->network;

    for (size_t i = 0; !network.n && i < v->service_count; i++)
        network = labels_get(&v->services[i].labels, STR(NETWORK_LABEL));
    return network;
}

bool catalog_is_relay(const struct viewer *v)
{
    for (size_t i = 0; i < v->service_count; i++) {
        if (v->services[i].is_gateway &&
            str_eq(labels_get(&v->services[i].labels, STR(RELAY_LABEL)), STR("true")))
            return true;
    }
    return false;
}
