#include "cmd/server/api/problems/route_problems.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/os/problems.h"

struct route_search {
    const struct catalog *catalog;
    const struct object *route, *gateway;
    struct problems *problems;
    struct arena arena;
};

static bool shares_port(const struct gateway *g, const struct service *s)
{
    for (size_t i = 0; i < g->servers_count; i++) {
        for (size_t k = 0; k < s->port_count; k++) {
            if (g->servers[i].port.number == s->ports[k].number)
                return true;
        }
    }
    return false;
}

/* Without a port of its own, a destination with several ports is called at the gateway's. */
static void check_destination(struct route_search *x, const struct destination *d)
{
    struct arena *a = &x->arena;
    const struct service *s = d->port.number
                                  ? NULL
                                  : map_get(&x->catalog->services_by_fqdn,
                                            arena_lower(a, model_fqdn(a, d->host, x->route->meta.ns,
                                                                      x->catalog->domain)));

    if (!s || s->same_name || s->port_count < 2 || shares_port(x->gateway->spec, s) ||
        site_implied_port(&x->route->meta, s->fqdn, s->ports, s->port_count))
        return;
    problems_add(x->problems, PROBLEM_ROUTE_PORT,
                 "calls through %.*s to %.*s fail (HTTP: 503): the service has several ports (%u, "
                 "%u%s), and %.*s names none; set port.number in its destination, or register all "
                 "instances with one port",
                 STR_ARG(object_label(a, &x->gateway->meta)), STR_ARG(s->fqdn), s->ports[0].number,
                 s->ports[1].number, s->port_count > 2 ? ", ..." : "",
                 STR_ARG(object_label(a, &x->route->meta)));
}

/* A rule that names gateways of its own may be meant for other callers, and is left out. */
static void check_rules(struct route_search *x, const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];
        bool applies = r->match_count == 0;

        for (size_t k = 0; k < r->match_count; k++)
            applies |= r->match[k].gateways_count == 0;
        for (size_t k = 0; applies && k < r->route_count; k++)
            check_destination(x, &r->route[k].destination);
    }
}

static const struct object *find_gateway(struct route_search *x, struct str ref)
{
    struct str name = model_gateway_ref(&x->arena, ref, x->route->meta.ns), ns;

    return str_cut(&name, '/', &ns) ? catalog_object(x->catalog, KIND_GATEWAY, ns, name) : NULL;
}

void route_problems(const struct catalog *c, struct problems *p)
{
    struct route_search x = {.catalog = c, .problems = p};

    arena_init(&x.arena);
    for (size_t i = 0; i < c->object_count; i++) {
        const struct virtual_service *vs = c->objects[i]->spec;

        x.route = c->objects[i];
        if (x.route->meta.kind->id != KIND_VIRTUAL_SERVICE)
            continue;
        for (size_t k = 0; k < vs->gateways_count; k++) {
            x.gateway = find_gateway(&x, vs->gateways[k]);
            if (x.gateway)
                check_rules(&x, vs);
        }
    }
    arena_done(&x.arena);
}
