#include "cmd/agent/ports/backend_ports.h"

#include <stdio.h>

#include "mesh/base/array.h"
#include "mesh/catalog/selectors.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/os/local_address.h"
#include "mesh/snapshot/refusals.h"

static bool is_registered(const struct agent_state *a, uint16_t port)
{
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (a->local.services[i].app.port == port)
            return true;
    }
    return false;
}

/* A server may run on this host, and agents must reach it. */
static bool is_port_of_servers(const struct agent_member *m, uint16_t port)
{
    char suffix[sizeof(":65535")];

    (void)snprintf(suffix, sizeof(suffix), ":%u", port);
    for (size_t i = 0; i < m->server_count; i++) {
        if (str_ends(str_from(m->servers[i]), str_from(suffix)))
            return true;
    }
    return false;
}

static void add(const struct agent_state *a, uint16_t port, bool is_of_site,
                struct backend_ports *out)
{
    const struct backend_port b = {port, is_of_site,
                                   is_registered(a, port) || is_port_of_servers(&a->member, port)};

    ARRAY_PUSH(out->items, out->count, out->room, b);
}

/* ---- Sidecars ---- */

uint16_t backend_ports_behind(const struct agent_state *a, const struct listener *l)
{
    const struct cluster *c =
        l->kind == LISTENER_INBOUND ? snapshot_cluster(a->snapshot, l->cluster) : NULL;

    if (c && c->local.port && c->local_socket.n == 0 && !is_registered(a, c->local.port) &&
        (addr_is_loopback(&c->local) || local_address_exists(&c->local)))
        return c->local.port;
    return 0;
}

static void add_default_endpoint(const struct agent_state *a, const struct listener *l,
                                 struct backend_ports *out)
{
    const uint16_t port =
        l->kind == LISTENER_INBOUND && listener_refuses_callers(l) ? backend_ports_behind(a, l) : 0;

    if (port)
        add(a, port, false, out);
}

/* ---- sites ---- */

/* The sites that have a policy of `weft publish`, and the hosts and wildcards that the other
 * policies of this host's gateways name. */
struct restricted {
    struct map sites, hosts;
    struct arena arena;
};

static bool is_for_gateway(const struct agent_state *a, const struct object *policy)
{
    bool is = false;

    for (size_t i = 0; i < a->self.service_count && !is; i++)
        is = a->self.services[i].is_gateway &&
             selectors_may_guard(&a->catalog, policy, &a->self.services[i]);
    return is;
}

static void note_hosts(struct restricted *r, const struct str *hosts, size_t count)
{
    for (size_t i = 0; i < count; i++)
        map_put(&r->hosts, arena_lower(&r->arena, url_host_of(hosts[i])), r);
}

static bool is_for_all_sites(const struct authz_operation *o)
{
    bool is = o->ports_count == 0;

    for (size_t i = 0; i < o->ports_count && !is; i++)
        is = str_has_word(STR("80 443"), o->ports[i]);
    return is && o->hosts_count == 0 && o->not_hosts_count == 0;
}

static void note_rule(const struct authz_rule *rule, struct restricted *r)
{
    const struct authz_condition *names = site_server_names(rule);
    bool is_for_all = rule->to_count == 0;

    for (size_t i = 0; i < rule->to_count; i++) {
        const struct authz_operation *o = &rule->to[i].operation;

        note_hosts(r, o->hosts, o->hosts_count);
        is_for_all |= is_for_all_sites(o);
    }
    if (is_for_all && names)
        note_hosts(r, names->values, names->values_count);
    else if (is_for_all)
        map_put(&r->hosts, STR("*"), r);
}

static void note_policy(const struct agent_state *a, const struct object *o, struct restricted *r)
{
    const struct authorization_policy *p = o->spec;
    const struct str site = labels_get(&o->meta.labels, STR(SITE_LABEL));

    if (site.n > 0) {
        map_put(&r->sites, site, r);
    } else if (is_for_gateway(a, o)) {
        for (size_t i = 0; i < p->rules_count; i++)
            note_rule(&p->rules[i], r);
    }
}

static bool is_named(struct restricted *r, struct str host)
{
    struct str label;
    bool is = map_get(&r->hosts, host) || map_get(&r->hosts, STR("*"));

    while (!is && str_cut(&host, '.', &label))
        is = map_get(&r->hosts, arena_printf(&r->arena, "*.%.*s", STR_ARG(host)));
    return is;
}

static bool is_restricted(const struct object *routes, struct restricted *r)
{
    const struct virtual_service *vs = routes->spec;
    bool is = map_get(&r->sites, labels_get(&routes->meta.labels, STR(SITE_LABEL)));

    for (size_t i = 0; r->hosts.count > 0 && i < vs->hosts_count && !is; i++)
        is = is_named(r, vs->hosts[i]);
    return is;
}

static void add_destinations(const struct virtual_service *vs, struct map *hosts)
{
    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++)
            map_put(hosts, vs->http[i].route[k].destination.host, hosts);
    }
}

/* Collect the destinations of the sites that have a restriction. */
static void find_restricted_backends(const struct agent_state *a, struct map *hosts)
{
    const struct catalog *c = &a->catalog;
    struct restricted r = {0};
    bool has_site = false;

    for (size_t i = 0; i < c->object_count && !has_site; i++)
        has_site = site_virtual_service(c->objects[i]);
    for (size_t i = 0; has_site && i < c->object_count; i++) {
        if (c->objects[i]->meta.kind->id == KIND_AUTHORIZATION_POLICY)
            note_policy(a, c->objects[i], &r);
    }
    for (size_t i = 0; has_site && i < c->object_count; i++) {
        if (site_virtual_service(c->objects[i]) && is_restricted(c->objects[i], &r))
            add_destinations(c->objects[i]->spec, hosts);
    }
    map_done(&r.sites);
    map_done(&r.hosts);
    arena_done(&r.arena);
}

static void add_site_backends(const struct agent_state *a, struct backend_ports *out)
{
    struct map hosts = {0};

    find_restricted_backends(a, &hosts);
    for (size_t i = 0; hosts.count > 0 && i < a->snapshot->cluster_count; i++) {
        const struct cluster *c = a->snapshot->clusters[i];
        const struct addr *to;

        if (!str_ends(c->service_fqdn, STR(SITE_BACKEND_DOMAIN)) || !c->endpoints ||
            c->endpoints->count == 0 || !map_get(&hosts, c->service_fqdn))
            continue;
        to = &c->endpoints->endpoints[0].addr;
        if (addr_is_loopback(to))
            add(a, to->port, true, out);
    }
    map_done(&hosts);
}

struct backend_ports backend_ports_list(const struct agent_state *a)
{
    struct backend_ports out = {0};

    if (!a->snapshot)
        return out;
    for (size_t i = 0; i < a->snapshot->listener_count; i++)
        add_default_endpoint(a, a->snapshot->listeners[i], &out);
    add_site_backends(a, &out);
    return out;
}
