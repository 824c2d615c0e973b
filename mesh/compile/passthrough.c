#include "mesh/compile/passthrough.h"

#include "mesh/catalog/catalog.h"
#include "mesh/compile/parts.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"

struct str passthrough_name(struct arena *a, uint16_t port, struct str subset, struct str fqdn)
{
    return arena_printf(a, "outbound_.%u_.%.*s_.%.*s", port, STR_ARG(subset.n ? subset : STR("")),
                        STR_ARG(fqdn));
}

static bool is_gateway_here(const struct compiler *b, const struct object *o)
{
    const struct gateway *g = o->spec;

    for (size_t i = 0; i < b->self->service_count; i++) {
        if (b->self->services[i].is_gateway && gateway_reaches(o, b->self->services[i].ns) &&
            labels_match(&b->self->services[i].labels, &g->selector))
            return true;
    }
    return false;
}

bool passthrough_has(const struct compiler *b, const struct service *s)
{
    for (size_t i = 0; b->has_auto_passthrough && i < b->gateway_count; i++) {
        const struct gateway *g = b->gateways[i]->spec;

        for (size_t k = 0; k < g->servers_count; k++) {
            if (catalog_passes(b->gateways[i], &g->servers[k], s) &&
                is_gateway_here(b, b->gateways[i]))
                return true;
        }
    }
    return false;
}

struct str passthrough_relayed(struct arena *a, struct str name, struct str network)
{
    return arena_lower(a, arena_printf(a, "%.*s.%.*s.network", STR_ARG(name), STR_ARG(network)));
}

/* ---- routes ---- */

/* `own`: the network of the gateway, or empty. */
static void add_route(struct tcp_filling *t, const struct service *s,
                      const struct service_port *port, struct str subset, struct str own)
{
    struct arena *a = &t->listener->part.arena;
    struct str fqdn = arena_lower(&t->b->tmp, s->fqdn),
               name = passthrough_name(a, port->number, subset, fqdn);
    struct tcp_route *r;

    compile_add_plain_tcp_route(t, STR("passthrough"), name);
    r = &t->routes[t->count - 1];
    r->server_names = ARENA_ARRAY(a, 2, struct str);
    r->server_names[r->server_name_count++] = name;
    if (own.n)
        r->server_names[r->server_name_count++] = passthrough_relayed(a, name, own);
}

/* Accept a network's relayed names, which the server's hosts do not cover. */
static void accept_network_names(struct listener *l, struct str network)
{
    struct str *names;

    if (l->server_name_count == 0 || network.n == 0) /* it accepts every name */
        return;
    names = ARENA_ARRAY(&l->part.arena, l->server_name_count + 1, struct str);
    for (size_t i = 0; i < l->server_name_count; i++)
        names[i] = l->server_names[i];
    names[l->server_name_count++] = passthrough_relayed(&l->part.arena, STR("*"), network);
    l->server_names = names;
}

static bool is_first_of_network(const struct catalog *c, size_t gateway)
{
    for (size_t i = 0; i < gateway; i++) {
        if (str_eq(c->gateways[i].network, c->gateways[gateway].network))
            return false;
    }
    return true;
}

static struct str network_cluster(struct arena *a, struct str network)
{
    return arena_printf(a, "network|%.*s", STR_ARG(network));
}

/* Only a relaying gateway has other networks in its catalog. */
static void add_networks(struct tcp_filling *t)
{
    const struct catalog *c = t->b->c;
    struct arena *a = &t->listener->part.arena;

    for (size_t i = 0; i < c->gateway_count; i++) {
        struct str network = c->gateways[i].network;
        struct tcp_route *r;

        if (!is_first_of_network(c, i))
            continue;
        accept_network_names(t->listener, network);
        compile_add_plain_tcp_route(t, STR("relay"), network_cluster(a, network));
        r = &t->routes[t->count - 1];
        r->server_names = ARENA_NEW(a, struct str);
        r->server_names[r->server_name_count++] = passthrough_relayed(a, STR("*"), network);
    }
}

void passthrough_routes(struct compiler *b, const struct local_service *gate,
                        const struct object *gateway, const struct gateway_server *server,
                        struct listener *l)
{
    struct str own = labels_get(&gate->labels, STR(NETWORK_LABEL));
    struct tcp_filling t = {.b = b, .listener = l};

    /* Keep unauthenticated clients away from applications that terminate TLS themselves. */
    l->is_for_mesh = true;
    accept_network_names(l, own);
    for (size_t i = 0; i < b->service_count; i++) {
        const struct service *s = b->services[i];
        struct policy policy = {0};

        if (!compile_is_subscribed(b, s) || !catalog_passes(gateway, server, s))
            continue;
        compile_find_policy(b, s, b->ns, &policy);
        for (size_t k = 0; k < s->port_count; k++) {
            add_route(&t, s, &s->ports[k], STR_NONE, own);
            for (size_t n = 0; n < policy.subset_count; n++)
                add_route(&t, s, &s->ports[k], policy.subsets[n]->name, own);
        }
    }
    add_networks(&t);
    compile_tcp_end(&t);
}

/* ---- other networks ---- */

static size_t addresses_of(const struct compiler *b, const struct network_gateway *g,
                           const struct addr **out)
{
    const struct map *names = b->self->name_addresses;
    const struct name_addresses *found =
        g->dns_name.n && names ? map_get(names, g->dns_name) : NULL;

    *out = found ? found->addrs : &g->at;
    if (!g->dns_name.n)
        return 1;
    return found ? found->count : 0;
}

static struct endpoint_set *gateways_of(const struct compiler *b, struct str network,
                                        struct str cluster)
{
    const struct catalog *c = b->c;
    struct endpoint_set *set = part_new(sizeof(struct endpoint_set));
    const struct addr *addrs;
    size_t most = 0;

    set->cluster = arena_str(&set->part.arena, cluster);
    for (size_t i = 0; i < c->gateway_count; i++)
        most += addresses_of(b, &c->gateways[i], &addrs);
    set->endpoints = ARENA_ARRAY(&set->part.arena, most + 1, struct endpoint);
    for (size_t i = 0; i < c->gateway_count; i++) {
        const struct network_gateway *g = &c->gateways[i];
        size_t count = str_eq(g->network, network) ? addresses_of(b, g, &addrs) : 0;

        for (size_t k = 0; k < count; k++) {
            struct addr at = addrs[k];

            at.port = g->at.port;
            set->endpoints[set->count++] = endpoint_unlabelled(at);
        }
    }
    return set;
}

void passthrough_networks(struct compiler *b)
{
    for (size_t i = 0; i < b->c->gateway_count; i++) {
        struct str network = b->c->gateways[i].network, name = network_cluster(&b->tmp, network);
        struct cluster *c;

        if (!is_first_of_network(b->c, i))
            continue;
        c = compile_new_cluster(b, name, CLUSTER_ENDPOINTS);
        c->protocol = APP_TCP;
        c->tls = CLUSTER_TLS_PASSED;
        compile_name_service(c, STR("unknown"), name, STR("unknown"));
        c->endpoints = gateways_of(b, network, name);
        snapshot_add_cluster(b->out, c);
    }
}
