/* Gateways: their Credentials, their rivals on a port, and the rules that lead to them. */
#include "mesh/analysis/parts.h"

#include "mesh/catalog/catalog.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/lent_credential.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

/* ---- Credentials ---- */

static struct str credential_label(struct world *w, struct str ns, struct str name)
{
    return arena_printf(&w->scratch, "%s %.*s/%.*s", kind_get(KIND_CREDENTIAL)->name, STR_ARG(ns),
                        STR_ARG(name));
}

static const struct credential *find_credential(struct world *w, struct str ns, struct str name)
{
    const struct object *o = index_labelled(w->index, credential_label(w, ns, name));

    return o ? o->spec : NULL;
}

bool gateways_has_certificate(struct world *w, struct str ns, struct str name)
{
    const struct credential *k = find_credential(w, ns, name);

    return k && (k->certificate.n > 0 || k->acme);
}

/* The CA certificates may be in a separate Credential. */
bool gateways_has_authorities(struct world *w, struct str ns, struct str name)
{
    const struct credential *k = find_credential(w, ns, name);
    const struct credential *own =
        find_credential(w, ns, arena_printf(&w->scratch, "%.*s-cacert", STR_ARG(name)));

    return (k && k->ca_certificates.n > 0) || (own && own->ca_certificates.n > 0);
}

static const struct object *touched_credential(struct world *w, struct str ns, struct str name)
{
    const struct object *o = world_touched(w, KIND_CREDENTIAL, ns, name);

    return o ? o
             : world_touched(w, KIND_CREDENTIAL, ns,
                             arena_printf(&w->scratch, "%.*s-cacert", STR_ARG(name)));
}

/* Return a missing Credential of a Gateway's server, preferably one that the change touches, or one
 * without a name. */
static struct credential_place missing_credential(struct world *w, const struct server_tls *t,
                                                  struct str ns)
{
    const struct credential_place own = {.ns = ns, .name = t->ca_cert_credential_name}, none = {0};
    bool believes = t->mode == SERVER_TLS_MUTUAL || t->mode == SERVER_TLS_OPTIONAL_MUTUAL,
         found = false;
    struct credential_place p, missing = none;

    for (size_t i = 0; lent_credential_at(t, ns, i, &p); i++) {
        if (!gateways_has_certificate(w, p.ns, p.name) &&
            (missing.name.n == 0 || touched_credential(w, p.ns, p.name)))
            missing = p;
        found = found || (!p.is_lent && gateways_has_authorities(w, p.ns, p.name));
    }
    if (missing.name.n > 0)
        return missing;
    if (believes && own.name.n > 0)
        return gateways_has_authorities(w, ns, own.name) ? none : own;
    return believes && !found && lent_credential_at(t, ns, 0, &p) ? p : none;
}

/* A Gateway may be applied before its Credential, but deleting a Credential in use would close the
 * port. */
static void check_server_credentials(struct world *w, const struct check *c,
                                     const struct server_tls *t, const struct object *o)
{
    struct credential_place missing = {0};
    struct str ns;
    const struct node *at =
        check_member(t->node, t->credential_names_count > 0 ? "credentialNames" : "credentialName");
    const struct object *touched;

    for (size_t i = 0; missing.name.n == 0 && w->scope->gateway_ns(w->scope->arg, o, &i, &ns);) {
        if (gateway_reaches(o, ns))
            missing = missing_credential(w, t, ns);
    }
    if (missing.name.n == 0)
        return;
    touched = touched_credential(w, missing.ns, missing.name);
    if (touched)
        world_fail_in_use(w, c, touched, STR(", which could not serve TLS without what it has"));
    else
        WARN_AS(c, FIND_NO_CREDENTIAL, at,
                "there is no %.*s with what mode and names need: the server refuses %s until "
                "there is one",
                STR_ARG(credential_label(w, missing.ns, missing.name)),
                t->credential_names_count > 1 ? "the clients that need it" : "all clients")
            ->hint = STR("a Credential is looked for in the namespace of the gateway's workload");
}

void gateways_check_credentials(struct world *w, const struct check *c, const struct object *o)
{
    const struct gateway *g = o->spec;

    for (size_t i = 0; w->scope && w->scope->gateway_ns && i < g->servers_count; i++) {
        if (g->servers[i].tls)
            check_server_credentials(w, c, g->servers[i].tls, o);
    }
}

/* ---- Gateways of one port ---- */

static struct workload_query query_of(const struct object *o)
{
    return (struct workload_query){.roles = ROLE_OF_GATEWAY,
                                   .ns = gateway_is_scoped(o) ? o->meta.ns : STR_NONE,
                                   .labels = &((const struct gateway *)o->spec)->selector};
}

static size_t count_hosts(const struct gateway *g)
{
    size_t count = 0;

    for (size_t i = 0; i < g->servers_count; i++)
        count += g->servers[i].hosts_count;
    return count;
}

/* A Gateway, with the gateways that it selects. */
struct subject {
    const struct object *object;
    const struct known_workload **selected;
    size_t count, host_count;
};

static struct subject subject_of(struct world *w, const struct object *o)
{
    struct selection s = workloads_select(w, query_of(o)), counting = s;
    struct subject out = {.object = o, .host_count = count_hosts(o->spec)};
    size_t room = 1;

    while (selection_next(&counting))
        room++;
    out.selected = ARENA_ARRAY(&w->scratch, room, const struct known_workload *);
    for (const struct known_workload *x; (x = selection_next(&s));)
        out.selected[out.count++] = x;
    return out;
}

static bool shares_gateway(const struct subject *s, const struct object *o)
{
    const struct gateway *own = s->object->spec, *other = o->spec;

    for (size_t i = 0; i < s->count; i++) {
        if (gateway_reaches(o, s->selected[i]->ns) &&
            labels_match(&s->selected[i]->labels, &other->selector))
            return true;
    }
    return gateway_reaches(o, s->object->meta.ns) && gateway_reaches(s->object, o->meta.ns) &&
           own->selector.count == other->selector.count &&
           labels_match(&own->selector, &other->selector);
}

static bool has_host(const struct gateway_server *s, struct str host)
{
    for (size_t i = 0; i < s->hosts_count; i++) {
        if (str_eq_nocase(index_server_host(s->hosts[i]), host))
            return true;
    }
    return false;
}

struct rival {
    const struct object *gateway; /* NULL: there is none */
    const struct gateway_server *server;
};

/* Return another Gateway with a server of that family, and host if one is given, at the same
 * address of the same gateway. */
static struct rival find_rival(struct world *w, const struct check *c, const struct subject *s,
                               const struct gateway_server *own, enum server_family family,
                               struct str host)
{
    struct multimap_list list =
        index_servers(w->index, own->port.number, family, host, &w->scratch);

    for (const struct object *o; (o = pop_last(&list));) {
        const struct gateway *g = o->spec;

        if (!world_may_search(w, 1 + s->count))
            return (struct rival){0};
        if (world_is_same(c, o) || !shares_gateway(s, o))
            continue;
        for (size_t i = 0; i < g->servers_count; i++) {
            const struct gateway_server *other = &g->servers[i];

            if (!world_may_search(w,
                                  other->port.number == own->port.number ? other->hosts_count : 1))
                return (struct rival){0};
            if (other->port.number == own->port.number && str_eq(other->bind, own->bind) &&
                index_family_of(other) == family && (host.n == 0 || has_host(other, host)))
                return (struct rival){o, other};
        }
    }
    return (struct rival){0};
}

static bool loses_client_check(struct world *w, const struct check *c,
                               const struct gateway_server *own, const struct rival *rival)
{
    return protection_demands_certificates(own) &&
           !protection_demands_certificates(rival->server) &&
           world_is_older(w, rival->gateway, &(struct object){.meta = *c->m});
}

static void check_rivals(struct world *w, const struct check *c, const struct subject *s,
                         const struct gateway_server *server)
{
    enum server_family own = index_family_of(server);
    struct rival rival = {0};

    for (enum server_family f = 0; f < SERVER_FAMILIES && !rival.gateway; f++)
        rival = f == own ? rival : find_rival(w, c, s, server, f, STR(""));
    if (rival.gateway)
        WARN_AS(c, FIND_GATEWAY_CONFLICT, server->port.node,
                "%.*s uses port %u with another protocol: only the older of the two counts",
                STR_ARG(object_label(&w->scratch, &rival.gateway->meta)), server->port.number);
    for (size_t i = 0; i < server->hosts_count && !rival.gateway; i++) {
        struct str host = index_server_host(server->hosts[i]);

        rival = find_rival(w, c, s, server, own, host);
        if (rival.gateway)
            UNSAFE_IF(loses_client_check(w, c, server, &rival), c, FIND_GATEWAY_CONFLICT,
                      check_element(server->node, "hosts", i),
                      "%.*s has the host %.*s on port %u too: %s",
                      STR_ARG(object_label(&w->scratch, &rival.gateway->meta)), STR_ARG(host),
                      server->port.number,
                      own == SERVER_TLS ? "only the older of the two counts"
                                        : "the rules of both are merged, the oldest first");
    }
}

void gateways_check_rivals(struct world *w, const struct check *c, const struct object *o)
{
    const struct gateway *g = o->spec;
    const struct subject s = subject_of(w, o);

    for (size_t i = 0; i < g->servers_count; i++)
        check_rivals(w, c, &s, &g->servers[i]);
}

/* ---- the number of ports ---- */

/* Limit (Documents): Ports of all Gateways that select one gateway.
 * If exceeded: WEFT1002 for a change that adds a port. */
#define GATEWAY_PORTS_MAX 1024u

static struct str place_of(struct world *w, const struct gateway_server *s)
{
    return arena_printf(&w->scratch, "%u %.*s", s->port.number, STR_ARG(s->bind));
}

static void add_ports(struct world *w, const struct object *o, struct map *ports)
{
    const struct gateway *g = o ? o->spec : NULL;

    for (size_t i = 0; g && i < g->servers_count; i++) {
        const struct gateway_server *s = &g->servers[i];

        map_put(ports,
                s->bind.n ? place_of(w, s)
                          : (struct str){(const char *)&s->port.number, sizeof(s->port.number)},
                w);
    }
}

/* Sites use the ports of many others, and are not counted one by one. */
static bool may_add_port(struct world *w, const struct gateway *g)
{
    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        if (index_servers(w->index, s->port.number, index_family_of(s), STR(""), &w->scratch)
                .count < 2)
            return true;
    }
    return false;
}

static void check_port_count(struct world *w, const struct check *c, const struct object *o)
{
    struct multimap_list all = world_of_kind(w, KIND_GATEWAY);
    const struct subject s = subject_of(w, o);
    struct map ports = {0}, own = {0};
    size_t before;

    add_ports(w, world_replaced(w, c->m), &own);
    before = own.count;
    add_ports(w, o, &own);
    add_ports(w, o, &ports);
    if (own.count > before && (own.count > 2 || may_add_port(w, o->spec))) {
        for (const struct object *other;
             ports.count <= GATEWAY_PORTS_MAX && (other = pop_last(&all));) {
            if (shares_gateway(&s, other))
                add_ports(w, other, &ports);
        }
        if (ports.count > GATEWAY_PORTS_MAX)
            FAIL(c, NULL, FIND_LIMIT, "the Gateways of one gateway may have at most %u ports",
                 GATEWAY_PORTS_MAX)
                ->hint = STR("tell the sites apart by their hosts, or use several gateways");
    }
    map_done(&ports);
    map_done(&own);
}

/* ---- hosts that a site takes from a wider server ---- */

/* Return the index of the first server that has the host, or the number of servers. */
static size_t first_server_of(const struct gateway *g, struct str host)
{
    size_t i = 0;

    while (i < g->servers_count && !has_host(&g->servers[i], host))
        i++;
    return i;
}

/* Does a server of `other` give `name` to the rules, and is the site's `host` more specific? */
static bool is_wider(const struct gateway *site, struct str host, const struct object *other,
                     const struct object *rules, struct str name)
{
    const struct gateway *g = other->spec;
    bool is = false;

    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        bool meets = false;

        for (size_t i = 0; i < site->servers_count; i++)
            meets |= site->servers[i].port.number == s->port.number &&
                     str_eq(site->servers[i].bind, s->bind) && has_host(&site->servers[i], host);
        for (size_t i = 0; meets && i < s->hosts_count; i++) {
            const struct host_grant grant = host_grant_read(other, s->hosts[i]);

            is |= host_grant_meet(&grant, rules->meta.ns, name).n > 0 &&
                  !match_host_covers(host, grant.host);
        }
    }
    return is;
}

/* Return the Gateway at which the rules lose a name to the site's `host`, or NULL. */
static const struct object *find_loser(struct world *w, const struct subject *site, struct str host,
                                       const struct object *rules)
{
    const struct virtual_service *vs = rules->spec;

    for (size_t i = 0; i < vs->hosts_count * vs->gateways_count; i++) {
        const struct str name = vs->hosts[i % vs->hosts_count];
        struct str ref, ns;
        const struct object *g;

        if (!world_may_search(w, 1))
            return NULL;
        if (!match_host_covers(host, name))
            continue;
        ref = model_gateway_ref(&w->scratch, vs->gateways[i / vs->hosts_count], rules->meta.ns);
        g = str_cut(&ref, '/', &ns) ? world_find(w, KIND_GATEWAY, ns, ref) : NULL;
        if (g && !site_is_gateway(g) && shares_gateway(site, g) &&
            world_may_search(w, count_hosts(g->spec) * site->host_count) &&
            is_wider(site->object->spec, host, g, rules, name))
            return g;
    }
    return NULL;
}

static bool adds_host(struct world *w, const struct check *c, struct str host)
{
    const struct object *stored = world_replaced(w, c->m);
    const struct gateway *old = stored ? stored->spec : NULL;

    return old ? first_server_of(old, host) == old->servers_count : w->touched != NULL;
}

/* weft publish refuses a conflict, so a host that the site already has is none. Release 0.7 let a
 * site take a VirtualService's host: a change warns of that, and weft analyze still passes. */
static void check_taken_host(struct world *w, const struct check *c, const struct subject *site,
                             struct str host)
{
    struct multimap_list list = str_has(host, '*') ? world_of_kind(w, KIND_VIRTUAL_SERVICE)
                                                   : multimap_get(&w->index->gateway_hosts, host);

    for (const struct object *rules; (rules = pop_last(&list));) {
        const struct object *g = find_loser(w, site, host, rules);
        const bool is_route = world_is_derived(w, rules);

        if (g && (is_route || w->touched))
            WARN_AS(c, is_route && adds_host(w, c, host) ? FIND_GATEWAY_CONFLICT : FIND_WARNING,
                    NULL, "the site %.*s takes the requests of %.*s at %.*s", STR_ARG(host),
                    STR_ARG(object_label(&w->scratch, &rules->meta)),
                    STR_ARG(object_label(&w->scratch, &g->meta)))
                ->hint = STR("remove the host from those rules, or use another for the site");
    }
}

static void check_taken_hosts(struct world *w, const struct check *c, const struct object *o)
{
    const struct gateway *g = o->spec;
    const struct subject site = subject_of(w, o);

    for (size_t i = 0; i < g->servers_count; i++) {
        for (size_t k = 0; k < g->servers[i].hosts_count; k++) {
            const struct str host = index_server_host(g->servers[i].hosts[k]);

            if (world_may_search(w, site.host_count) && first_server_of(g, host) == i)
                check_taken_host(w, c, &site, host);
        }
    }
}

void gateways_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct gateway *g = o->spec;

    if (workloads_are_known(w) && !workloads_first(w, query_of(o))) {
        struct str hint = workloads_hint(w, query_of(o), c->f->arena);

        WARN_AS(c, FIND_NO_WORKLOAD, check_member(g->node, "selector"),
                "the selector matches no gateway: no port is opened until there is one")
            ->hint = hint.n ? hint
                            : STR("a gateway is a section [gateway NAME] in a host's "
                                  "services.d, with label.KEY = VALUE for each label");
    }
    check_port_count(w, c, o);
    gateways_check_rivals(w, c, o);
    if (site_is_gateway(o))
        check_taken_hosts(w, c, o);
    gateways_check_credentials(w, c, o);
}

/* ---- VirtualServices at a Gateway ---- */

static bool admits(const struct object *gateway, const struct gateway_server *server,
                   const struct host_grants *grants, struct str ns, struct str host)
{
    for (size_t i = 0; i < server->hosts_count; i++) {
        const struct host_grant grant = host_grant_read(gateway, server->hosts[i]);
        struct str domain = host_grant_meet(&grant, ns, host);

        if (domain.n && !host_grants_rival(grants, ns, domain))
            return true;
    }
    return false;
}

static bool names_namespaces(const struct gateway *g)
{
    for (size_t i = 0; i < g->servers_count; i++) {
        for (size_t k = 0; k < g->servers[i].hosts_count; k++) {
            if (str_has(g->servers[i].hosts[k], '/'))
                return true;
        }
    }
    return false;
}

/* What is not examined counts as served. */
bool gateways_serves(struct world *w, const struct object *gateway, struct str ns, struct str host)
{
    const struct gateway *g = gateway->spec;
    const struct host_grants none = {0};
    bool does = false;

    for (size_t i = 0; i < g->servers_count && !does; i++) {
        struct host_grants grants = {0};

        if (!world_may_search(w, g->servers[i].hosts_count))
            return true;
        if (!admits(gateway, &g->servers[i], &none, ns, host))
            continue;
        if (!world_may_search(w, count_hosts(g)) || !names_namespaces(g))
            return true;
        for (size_t k = 0; k < g->servers_count && !str_eq(ns, w->root_namespace); k++) {
            if (g->servers[k].port.number == g->servers[i].port.number)
                host_grants_add(&grants, gateway, &g->servers[k]);
        }
        for (size_t k = 0; k < g->servers_count && grants.names_namespaces; k++) {
            if (g->servers[k].port.number != g->servers[i].port.number)
                host_grants_add_other_port(&grants, gateway, &g->servers[k]);
        }
        does = admits(gateway, &g->servers[i], &grants, ns, host);
        host_grants_done(&grants);
    }
    return does;
}

static const struct node *find_claim_match(const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].match_count; k++) {
            const struct http_rule_match *m = &vs->http[i].match[k];

            for (size_t h = 0; h < m->headers_count; h++) {
                if (common_claim(m->headers[h].key).n)
                    return check_member(m->node, "headers");
            }
        }
    }
    return NULL;
}

static bool lacks_authentication(struct world *w, const struct object *gateway)
{
    struct selection s = workloads_select(w, query_of(gateway));

    for (const struct known_workload *x; (x = selection_next(&s));) {
        if (!selectors_has_authentication(w, x))
            return true;
    }
    return world_of_kind(w, KIND_REQUEST_AUTHENTICATION).count == 0;
}

void gateways_check_binding(struct world *w, const struct check *c,
                            const struct virtual_service *vs, const struct object *gateway,
                            const struct node *at)
{
    const struct node *claim = find_claim_match(vs);
    bool is_served = false;

    for (size_t i = 0; i < vs->hosts_count && !is_served; i++)
        is_served = gateways_serves(w, gateway, c->m->ns, world_fqdn(w, vs->hosts[i], c->m->ns));
    if (!is_served)
        WARN_AS(c, FIND_HOST_NOT_SERVED, at,
                "no server of %.*s admits these hosts from the namespace %.*s: the rules have no "
                "effect there",
                STR_ARG(object_label(&w->scratch, &gateway->meta)), STR_ARG(c->m->ns));
    if (claim && lacks_authentication(w, gateway))
        WARN_AS(
            c, FIND_NO_AUTHENTICATION, claim,
            "no RequestAuthentication applies to the gateway of %.*s, so no request has a claim",
            STR_ARG(object_label(&w->scratch, &gateway->meta)));
}

/* ---- gateways as destinations ---- */

bool gateways_opens(struct world *w, const struct known_workload *x, uint32_t port)
{
    for (enum server_family f = 0; f < SERVER_FAMILIES; f++) {
        struct multimap_list list = index_servers(w->index, port, f, STR(""), &w->scratch);

        for (const struct object *o; (o = pop_last(&list));) {
            if (gateway_reaches(o, x->ns) &&
                labels_match(&x->labels, &((const struct gateway *)o->spec)->selector))
                return true;
        }
    }
    return false;
}

/* Return a gateway that a document of the service selects, or NULL. */
static const struct known_workload *selected_gateway(struct world *w, const struct known_service *s)
{
    const struct known_workload *x = NULL;

    for (size_t i = 0; i < s->documents.count && !x; i++) {
        const struct object *o = s->documents.items[i];
        const struct workload_query q = {
            .roles = ROLE_OF_GATEWAY, .ns = o->meta.ns, .labels = catalog_service_selector(o)};

        x = q.labels ? workloads_first(w, q) : NULL;
    }
    return x;
}

bool gateways_check_destination(struct world *w, const struct check *c, const struct destination *d,
                                const struct known_service *s)
{
    uint32_t port = d->port.number || s->port_count != 1 ? d->port.number : s->ports[0].number;
    struct workload_query named = {.roles = ROLE_OF_GATEWAY};
    const struct known_workload *x = selected_gateway(w, s);
    struct str rest = s->fqdn;

    if (x && port && !gateways_opens(w, x, port)) {
        WARN_AS(c, FIND_GATEWAY_UNREACHABLE, check_member(d->node, "port"),
                "no Gateway opens port %u of the gateway %.*s/%.*s: requests for it fail", port,
                STR_ARG(x->ns), STR_ARG(x->name));
        return true;
    }
    if (s->documents.count > 0 || s->port_count > 0 || !str_cut(&rest, '.', &named.name) ||
        !str_cut(&rest, '.', &named.ns) || !str_starts(rest, STR("svc.")) ||
        !workloads_first(w, named))
        return false;
    WARN_AS(c, FIND_GATEWAY_UNREACHABLE, check_member(d->node, "host"),
            "the gateway %.*s/%.*s has no Service: requests for it are refused until there is one",
            STR_ARG(named.ns), STR_ARG(named.name))
        ->hint = arena_printf(c->f->arena,
                              "apply a Service of that name with the gateway's labels as selector "
                              "and the Gateway's ports; weft help WEFT%d has an example",
                              (int)FIND_GATEWAY_UNREACHABLE);
    return true;
}
