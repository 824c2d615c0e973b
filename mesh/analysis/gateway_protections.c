/* Protections at gateways that do not hold: refusing routes that no request reaches, passwords
 * whose backends are open, and routes that lead past the restrictions of a site. */
#include "mesh/analysis/parts.h"

#include "mesh/analysis/relations.h"
#include "mesh/analysis/sites.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/site.h"

static const struct object *find_gateway(struct world *w, struct str ref, struct str ns)
{
    struct str name = model_gateway_ref(&w->scratch, ref, ns);

    return !str_eq(ref, STR("mesh")) && str_cut(&name, '/', &ns)
               ? world_find(w, KIND_GATEWAY, ns, name)
               : NULL;
}

/* ---- routes that refuse ---- */

/* What is not examined counts as there. */
static bool has_port(struct world *w, const struct object_list *gateways, uint32_t port)
{
    for (size_t i = 0; i < gateways->count; i++) {
        const struct gateway *g = gateways->items[i]->spec;

        if (!world_may_search(w, g->servers_count))
            return true;
        for (size_t k = 0; k < g->servers_count; k++) {
            if (g->servers[k].port.number == port)
                return true;
        }
    }
    return false;
}

static bool lacks_all_ports(struct world *w, const struct object_list *gateways,
                            const struct http_rule *r)
{
    for (size_t i = 0; i < r->match_count; i++) {
        if (!r->match[i].port || r->match[i].gateways_count ||
            has_port(w, gateways, r->match[i].port))
            return false;
    }
    return r->match_count > 0;
}

static bool is_served(struct world *w, const struct object_list *gateways, const struct object *o)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; i < gateways->count; i++) {
        for (size_t k = 0; k < vs->hosts_count; k++) {
            if (gateways_serves(w, gateways->items[i], o->meta.ns,
                                world_fqdn(w, vs->hosts[k], o->meta.ns)))
                return true;
        }
    }
    return false;
}

void gateway_protections_check_routes(struct world *w, const struct check *c,
                                      const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    struct object_list gateways = {0};

    if (vs->hosts_count == 0 || !protection_is_in(o))
        return;
    for (size_t i = 0; i < vs->gateways_count; i++) {
        const struct object *g = find_gateway(w, vs->gateways[i], o->meta.ns);

        if (g)
            object_list_add(&gateways, &w->scratch, validate_index_find(w->index, &g->meta));
        else if (!str_eq(vs->gateways[i], STR("mesh")))
            return;
    }
    if (gateways.count > 0 && !is_served(w, &gateways, o))
        UNSAFE(c, FIND_HOST_NOT_SERVED, check_member(vs->node, "hosts"),
               "its Gateways admit none of these hosts, so no request is refused there")
            ->hint =
            STR("correct the hosts, or add them to the Gateway first or together with this");
    for (size_t i = 0; !virtual_service_is_for_mesh(vs) && i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        if (protection_rule_refuses(r) && lacks_all_ports(w, &gateways, r))
            UNSAFE(c, FIND_NO_EFFECT, check_member(r->match[0].node, "port"),
                   "its Gateways have no port %u, so the rule refuses nothing", r->match[0].port)
                ->hint = STR("write the port that clients connect to, such as 80 or 443");
    }
}

/* ---- passwords ---- */

struct search {
    struct world *w;
    const struct check *c;
    const struct object *policy; /* may be NULL */
    struct str what;             /* is bypassed at an open backend */
    bool wants_delegates_only;
    struct map seen; /* hosts of the policy, VirtualServices and destinations */
};

static bool is_first_visit(struct search *x, const char *kind, struct str key)
{
    return !map_put(&x->seen, arena_printf(&x->w->scratch, "%s %.*s", kind, STR_ARG(key)), x);
}

static bool is_target(const struct policy_target *target, const struct known_workload *k)
{
    const struct str name = labels_get(&k->labels, STR(GATEWAY_NAME_LABEL));
    const struct target_ref *t;

    for (size_t i = 0; (t = policy_target_at(target, i)); i++) {
        if (target_ref_is_gateway(t) && str_eq(t->name, name))
            return true;
    }
    return !policy_target_at(target, 0);
}

static bool is_guarded(struct search *x, const struct object *routes)
{
    const struct authorization_policy *p = x->policy->spec;
    const struct virtual_service *vs = routes->spec;
    struct workload_query q = selectors_query(x->w, x->policy);

    q.roles = ROLE_OF_GATEWAY;
    for (size_t i = 0; i < vs->gateways_count; i++) {
        const struct object *g = find_gateway(x->w, vs->gateways[i], routes->meta.ns);
        struct selection s = workloads_select(x->w, q);

        for (const struct known_workload *k; g && (k = selection_next(&s));) {
            if (is_target(&p->target, k) && gateway_reaches(g, k->ns) &&
                labels_match(&k->labels, &((const struct gateway *)g->spec)->selector))
                return true;
        }
    }
    return false;
}

/* The answers to the challenges of ACME are public. */
static bool is_for_challenges(const struct http_rule *r)
{
    for (const struct http_rule_match *m = r->match; m && m < r->match + r->match_count; m++) {
        if ((m->uri.kind != MATCH_PREFIX && m->uri.kind != MATCH_EXACT) ||
            !str_starts(m->uri.text, STR("/.well-known/acme-challenge")))
            return false;
    }
    return r->match_count > 0 && !r->rewrite;
}

static void check_destinations(struct search *x, const struct http_rule *r, struct str ns)
{
    if (is_for_challenges(r))
        return;
    for (size_t i = 0; i < r->route_count; i++) {
        const struct destination *d = &r->route[i].destination;
        const struct backend_query q = {d->host, ns, d->port.number, false};
        const struct str key =
            arena_printf(&x->w->scratch, "%.*s:%u", STR_ARG(world_fqdn(x->w, d->host, ns)), q.port);

        if (!is_first_visit(x, "destination", key))
            continue;
        for (const struct open_backend *b = gateway_backends_find_open(x->w, &q); b; b = b->next)
            UNSAFE(x->c, FIND_WARNING, NULL, "whoever reaches %.*s bypasses %.*s; %.*s",
                   STR_ARG(gateway_backends_place(x->w, b)), STR_ARG(x->what),
                   STR_ARG(gateway_backends_remedy(x->w, b)));
    }
}

const struct object *gateway_protections_delegate(struct world *w, const struct object *routes,
                                                  const struct http_rule *r)
{
    const struct http_delegate *d = r->delegate;

    return d ? world_find(w, KIND_VIRTUAL_SERVICE, d->ns.n ? d->ns : routes->meta.ns, d->name)
             : NULL;
}

static void check_backends(struct search *x, const struct object *routes)
{
    const struct virtual_service *vs = routes->spec;

    if (!world_routes_are_binding(x->w, routes))
        return;
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct object *o = gateway_protections_delegate(x->w, routes, &vs->http[i]);
        const struct virtual_service *delegate = o ? o->spec : NULL;

        if (!x->wants_delegates_only)
            check_destinations(x, &vs->http[i], routes->meta.ns);
        if (!o || !is_first_visit(x, "delegate", object_label(&x->w->scratch, &o->meta)))
            continue;
        for (size_t k = 0; k < delegate->http_count; k++)
            check_destinations(x, &delegate->http[k], o->meta.ns);
    }
}

static bool has_host_under(const struct virtual_service *vs, struct str pattern)
{
    for (size_t i = 0; i < vs->hosts_count; i++) {
        if (match_host_covers(pattern, vs->hosts[i]))
            return true;
    }
    return false;
}

/* Check those of the list that have a host under the pattern, and return whether there is one. */
static bool check_routes(struct search *x, struct multimap_list list, struct str pattern)
{
    bool has_any = false;

    for (const struct object *o; (o = pop_last(&list));) {
        const struct virtual_service *vs = o->spec;

        if (!world_may_search(x->w, 1 + vs->hosts_count + vs->gateways_count))
            return true;
        if (!has_host_under(vs, pattern) || !is_guarded(x, o))
            continue;
        has_any = true;
        if (is_first_visit(x, "routes", object_label(&x->w->scratch, &o->meta)))
            check_backends(x, o);
    }
    return has_any;
}

/* A host without routes of its own has those of the nearest wildcard. */
static void check_host(struct search *x, struct str host)
{
    const struct multimap *by_host = &x->w->index->gateway_hosts;
    struct str rest = host, label;

    if (!is_first_visit(x, "host", host))
        return;
    if (str_starts(host, STR("*")) &&
        check_routes(x, world_of_kind(x->w, KIND_VIRTUAL_SERVICE), host))
        return;
    while (!check_routes(x, multimap_get(by_host, host), STR("*")) && !str_eq(host, STR("*")))
        host = str_cut(&rest, '.', &label) ? arena_printf(&x->w->scratch, "*.%.*s", STR_ARG(rest))
                                           : STR("*");
}

/* A rule that names no host, and exempts none, is for all. */
static void check_rule(struct search *x, const struct authz_rule *r)
{
    const struct authz_condition *names = site_server_names(r);

    for (size_t i = 0; i < MAX(r->to_count, 1); i++) {
        const struct authz_operation *o = r->to_count ? &r->to[i].operation : NULL;
        const bool has_hosts = o && o->hosts_count > 0;
        const size_t count = has_hosts ? o->hosts_count : names ? names->values_count : 0;

        for (size_t k = 0; k < count; k++)
            check_host(x, arena_lower(&x->w->scratch,
                                      url_host_of(has_hosts ? o->hosts[k] : names->values[k])));
        if (count == 0 && !(o && o->not_hosts_count > 0))
            check_host(x, STR("*"));
    }
}

/* sites.c checks the password of weft publish. */
static bool is_of_site(struct world *w, const struct object *policy)
{
    const struct str name = policy->meta.name,
                     end = site_policy_name(&w->scratch, STR(""), SITE_PASSWORD);
    const struct object *g = str_ends(name, end) ? world_find(w, KIND_GATEWAY, policy->meta.ns,
                                                              str_sub(name, 0, name.n - end.n))
                                                 : NULL;

    return g && site_is_gateway(g);
}

void gateway_protections_check_password(struct world *w, const struct check *c,
                                        const struct object *o)
{
    const struct authorization_policy *p = o->spec;
    struct search x = {.w = w, .c = c, .policy = o, .what = STR("the password")};

    if (!p->provider || p->provider->credential_name.n == 0 || !protection_is_in(o) ||
        is_of_site(w, o))
        return;
    for (size_t i = 0; i < p->rules_count; i++)
        check_rule(&x, &p->rules[i]);
    map_done(&x.seen);
}

/* ---- further routes for the hosts of a restricted site ---- */

static bool share_gateway(struct world *w, const struct object *a, const struct object *b)
{
    const struct gateway *first = a->spec, *second = b->spec;
    struct selection s = workloads_select(
        w, (struct workload_query){.roles = ROLE_OF_GATEWAY, .labels = &first->selector});

    for (const struct known_workload *k; (k = selection_next(&s));) {
        if (gateway_reaches(a, k->ns) && gateway_reaches(b, k->ns) &&
            labels_match(&k->labels, &second->selector))
            return true;
    }
    return false;
}

struct port_mention {
    uint32_t port;
    bool has_any, is_named;
};

static void note_port(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct port_mention *m = arg;

    (void)at;
    m->has_any |= a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT;
    m->is_named |=
        a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT && str_uint_or_zero(value, UINT16_MAX) == m->port;
}

/* Is a policy that names the host also for this port, or does it exempt the port by name? */
static bool is_decided(struct world *w, struct str host, uint32_t port)
{
    struct related found = {.arena = &w->scratch};

    related_add(&found, w->index, RELATED_HOST, host);
    for (size_t i = 0; i < found.list.count; i++) {
        struct port_mention m = {.port = port};

        authorization_each_value(found.list.items[i]->spec, note_port, &m);
        if (m.is_named || !m.has_any)
            return true;
    }
    return found.list.count == 0;
}

/* Does the server forward the requests of any client for the host? */
static bool is_public_for(const struct gateway_server *s, struct str host)
{
    bool has = false;

    for (size_t i = 0; i < s->hosts_count; i++)
        has |= match_host_covers(site_bare_host(s->hosts[i]), host);
    if (!has || index_family_of(s) == SERVER_TCP)
        return false;
    return index_family_of(s) == SERVER_HTTP ? site_server_routes(s, false)
                                             : s->tls && s->tls->mode == SERVER_TLS_SIMPLE;
}

static void check_other_ports(struct world *w, const struct check *c, const struct object *other,
                              struct str host)
{
    const struct gateway *g = other->spec;
    struct related found = {.arena = &w->scratch};
    struct object_list sites;

    related_add(&found, w->index, RELATED_SITE, host);
    sites = related_sorted(&found);
    for (size_t i = 0; i < sites.count; i++) {
        const struct object_list site = {&sites.items[i], 1, 1};

        if (!sites_is_restricted(w, sites.items[i]) || !share_gateway(w, sites.items[i], other))
            continue;
        for (size_t k = 0; k < g->servers_count; k++) {
            const uint32_t port = g->servers[k].port.number;

            if (world_may_search(w, 64 + g->servers[k].hosts_count) &&
                is_public_for(&g->servers[k], host) && !has_port(w, &site, port) &&
                !is_decided(w, host, port))
                UNSAFE(c, FIND_WARNING, NULL,
                       "port %u of %.*s serves %.*s without the restrictions of that site; write a "
                       "policy for that host and port, or use another host",
                       port, STR_ARG(object_label(&w->scratch, &other->meta)), STR_ARG(host));
        }
    }
}

/* Routes for a wildcard serve the hosts that the Gateway names. */
static void check_named_hosts(struct search *x, const struct object *other, struct str pattern)
{
    const struct gateway *g = other->spec;
    const struct str label = object_label(&x->w->scratch, &other->meta);

    for (size_t i = 0; i < g->servers_count; i++) {
        for (size_t k = 0; k < g->servers[i].hosts_count && world_may_search(x->w, 64); k++) {
            const struct str host = site_bare_host(g->servers[i].hosts[k]);

            if (!str_eq(host, pattern) && match_host_covers(pattern, host) &&
                is_first_visit(x, arena_str(&x->w->scratch, label).p, host))
                check_other_ports(x->w, x->c, other, host);
        }
    }
}

bool gateway_protections_forwards(const struct virtual_service *vs)
{
    bool does = false;

    for (size_t i = 0; i < vs->http_count && !does; i++)
        does = (vs->http[i].route_count > 0 || vs->http[i].delegate) &&
               !is_for_challenges(&vs->http[i]);
    return does;
}

static bool has_delegate(const struct virtual_service *vs)
{
    bool has = false;

    for (size_t i = 0; i < vs->http_count && !has; i++)
        has = vs->http[i].delegate != NULL;
    return has;
}

/* sites.c checks the VirtualService of the site itself, but not its delegates. */
void gateway_protections_check_sites(struct world *w, const struct check *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    struct search x = {.w = w, .c = c, .what = STR("the restrictions of its site")};

    for (size_t i = 0; i < vs->gateways_count && gateway_protections_forwards(vs); i++) {
        const struct object *g = find_gateway(w, vs->gateways[i], o->meta.ns);

        if (g && site_is_gateway(g)) {
            x.wants_delegates_only =
                site_virtual_service(o) ||
                (str_eq(g->meta.name, o->meta.name) && str_eq(g->meta.ns, o->meta.ns));
            if ((!x.wants_delegates_only || has_delegate(vs)) && sites_is_restricted(w, g))
                check_backends(&x, o);
            continue;
        }
        if (site_virtual_service(o))
            continue;
        for (size_t k = 0; g && k < vs->hosts_count && world_may_search(w, 64); k++) {
            if (str_has(vs->hosts[k], '.') && world_is_binding(w, o->meta.ns))
                check_other_ports(w, c, g, vs->hosts[k]);
            if (str_starts(vs->hosts[k], STR("*")))
                check_named_hosts(&x, g, vs->hosts[k]);
        }
    }
    map_done(&x.seen);
}
