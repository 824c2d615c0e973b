#include "mesh/compile/gateway_policies.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/site.h"

/* Listeners at which a policy can match: those that fit one of the members. */
struct use {
    struct object *policy;
    const struct gateway_server *server;
    struct str name; /* a server name */
    uint64_t name_hash;
    uint16_t port;
    bool is_wildcard, is_everywhere;
};

struct gateway_policies {
    struct compiler *b;
    const struct local_service *service;
    struct use *uses; /* those of one policy are adjacent */
    size_t count, cap;
    struct object **chosen; /* room for the documents of one listener */
};

static void add_use(struct gateway_policies *all, struct use u)
{
    u.name_hash = str_hash(u.name);
    all->uses = compile_room(&all->b->tmp, all->uses, all->count, &all->cap, sizeof(u));
    all->uses[all->count++] = u;
}

static void add_ports(struct gateway_policies *all, struct object *o,
                      const struct authz_operation *to)
{
    for (size_t i = 0; i < MAX(to->ports_count, 1); i++) {
        uint64_t port = 0;
        const bool is_port = to->ports_count && str_uint(to->ports[i], 1, UINT16_MAX, &port);

        add_use(all, (struct use){o, .port = (uint16_t)port, .is_everywhere = !is_port});
    }
}

static void add_rule(struct gateway_policies *all, struct object *o, const struct authz_rule *r)
{
    const struct authz_condition *names = site_server_names(r);

    for (size_t i = 0; names && i < names->values_count; i++) {
        const struct str name = arena_lower(&all->b->tmp, names->values[i]);
        const bool is_wildcard = str_starts(name, STR("*."));

        add_use(all, (struct use){o, .name = name, .is_wildcard = is_wildcard,
                                  .is_everywhere = !is_wildcard && str_has(name, '*')});
    }
    for (size_t i = 0; !names && i < r->to_count; i++)
        add_ports(all, o, &r->to[i].operation);
    if (!names && r->to_count == 0)
        add_use(all, (struct use){o, .is_everywhere = true});
}

/* Return a copy of the policy that has only this rule, or with NULL none. */
static struct object *with_rule(struct arena *a, const struct object *o, struct authz_rule *rule)
{
    struct authorization_policy *p = ARENA_NEW(a, struct authorization_policy);
    struct object *copy = ARENA_NEW(a, struct object);

    *p = *(const struct authorization_policy *)o->spec;
    p->rules = rule;
    p->rules_count = rule != NULL;
    *copy = (struct object){.meta = o->meta, .spec = p};
    return copy;
}

/* An ALLOW policy refuses where it does not match. A provider is known to every listener, which
 * removes its headers from requests. */
static void add_policy(struct gateway_policies *all, struct object *o, struct map *providers)
{
    const struct authorization_policy *p = o->spec;

    if (p->action == AUTHZ_ALLOW) {
        add_use(all, (struct use){o, .is_everywhere = true});
        return;
    }
    for (size_t i = 0; i < p->rules_count; i++)
        add_rule(all, o, &p->rules[i]);
    if (p->provider && p->provider->name.n && !authorization_is_dry_run(o) &&
        !map_put(providers, p->provider->name, o))
        add_use(all, (struct use){with_rule(&all->b->tmp, o, NULL), .is_everywhere = true});
}

/* Return the rule with the hosts of the server instead of its own hosts, ports and server names. A
 * TLS server has a listener of its own, so it needs no hosts. */
static struct authz_rule *rule_for_server(struct arena *a, const struct authz_rule *from,
                                          const struct gateway_server *s)
{
    struct authz_rule *r = ARENA_NEW(a, struct authz_rule);
    struct str *hosts = ARENA_ARRAY(a, s->hosts_count, struct str);

    *r = (struct authz_rule){.from = from->from,
                             .from_count = from->from_count,
                             .to = ARENA_ARRAY(a, from->to_count + 1, struct authz_to),
                             .to_count = MAX(from->to_count, 1),
                             .when = ARENA_ARRAY(a, from->when_count + 1, struct authz_condition)};
    for (size_t i = 0; i < s->hosts_count; i++)
        hosts[i] = site_bare_host(s->hosts[i]);
    for (size_t i = 0; i < r->to_count; i++) {
        if (i < from->to_count)
            r->to[i] = from->to[i];
        r->to[i].operation.hosts = hosts;
        r->to[i].operation.hosts_count = site_server_has_tls(s) ? 0 : s->hosts_count;
        r->to[i].operation.ports_count = 0;
    }
    for (size_t i = 0; i < from->when_count; i++) {
        if (&from->when[i] != site_server_names(from))
            r->when[r->when_count++] = from->when[i];
    }
    return r;
}

/* Apply the first rule of a site's restriction to the servers of its Gateway that it misses. */
static void extend_to_site(struct gateway_policies *all, const struct object *o,
                           const struct gateway *g)
{
    const struct authorization_policy *p = o->spec;
    struct arena *a = &all->b->tmp;

    if (p->rules_count == 0 || p->action == AUTHZ_ALLOW)
        return;
    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        if (site_server_routes(s, mesh_config_trusts_proxies(all->b->mesh)) &&
            site_missed_host(p, s).n)
            add_use(all,
                    (struct use){with_rule(a, o, rule_for_server(a, p->rules, s)), .server = s,
                                 .port = site_server_has_tls(s) ? 0 : (uint16_t)s->port.number});
    }
}

/* Return the Gateway that the policy is named after, or NULL. */
static const struct object *site_of(const struct object *policy, const struct map *sites)
{
    const struct str name = policy->meta.name;

    for (size_t i = 0; i < SITE_RESTRICTIONS; i++) {
        const struct str suffix = str_from(site_restriction_names[i]);

        if (name.n > suffix.n && str_ends(name, suffix) && name.p[name.n - suffix.n - 1] == '-')
            return map_get(sites, str_sub(name, 0, name.n - suffix.n - 1));
    }
    return NULL;
}

struct gateway_policies *gateway_policies_list(struct compiler *b, const struct local_service *s)
{
    struct gateway_policies *all = ARENA_NEW(&b->tmp, struct gateway_policies);
    struct map providers = {0}, sites = {0};

    *all = (struct gateway_policies){.b = b, .service = s};
    for (size_t i = 0; b->c->behaviours.site_wide_restrictions && i < b->gateway_count; i++) {
        if (str_eq(b->gateways[i]->meta.ns, s->ns))
            map_put(&sites, b->gateways[i]->meta.name, b->gateways[i]);
    }
    for (size_t i = 0; i < b->authorization_count; i++) {
        struct object *o = b->authorizations[i];
        const struct object *site = str_eq(o->meta.ns, s->ns) ? site_of(o, &sites) : NULL;

        if (!catalog_is_for(b->c, o->meta.ns, catalog_policy_target(o), s))
            continue;
        add_policy(all, o, &providers);
        if (site && (site_is_gateway(site) || labels_get(&o->meta.labels, STR(SITE_LABEL)).n))
            extend_to_site(all, o, site->spec);
    }
    map_done(&providers);
    map_done(&sites);
    all->chosen = ARENA_ARRAY(&b->tmp, all->count + b->limit_count + 1, struct object *);
    return all;
}

/* ---- one listener ---- */

/* Describe each host of a chain's server as a use. */
static struct use *hosts_of(struct arena *a, const struct gateway_server *s)
{
    struct use *hosts = ARENA_ARRAY(a, s->hosts_count, struct use);

    for (size_t i = 0; i < s->hosts_count; i++) {
        hosts[i].name = arena_lower(a, site_bare_host(s->hosts[i]));
        hosts[i].name_hash = str_hash(hosts[i].name);
        hosts[i].is_wildcard = str_starts(hosts[i].name, STR("*"));
    }
    return hosts;
}

static bool shares_name(const struct use *u, const struct use *hosts, size_t count)
{
    for (const struct use *h = hosts; h < hosts + count; h++) {
        if (h->name_hash == u->name_hash ||
            (h->is_wildcard && str_ends(u->name, str_sub(h->name, 1, h->name.n))) ||
            (u->is_wildcard && str_ends(h->name, str_sub(u->name, 1, u->name.n))))
            return true;
    }
    return false;
}

static size_t choose_policies(const struct gateway_policies *all, const struct gateway_server *s,
                              const struct listener *l)
{
    const struct use *hosts = s ? hosts_of(&all->b->tmp, s) : NULL;
    size_t count = 0;

    for (size_t i = 0; i < all->count; i++) {
        const struct use *u = &all->uses[i];
        const bool fits =
            u->is_everywhere || (u->port && (u->port == l->at.port || l->socket.n)) ||
            (s && (u->server == s || (u->name.n && shares_name(u, hosts, s->hosts_count))));

        if (fits && (count == 0 || all->chosen[count - 1] != u->policy))
            all->chosen[count++] = u->policy;
    }
    return count;
}

/* The limit of a site leaves alone the rules of another that have the same name. */
static bool is_of_other_site(const struct object *o, const struct object *gateway)
{
    const struct str site = labels_get(&o->meta.labels, STR(SITE_LABEL));

    return site.n && site_is_gateway(gateway) &&
           !str_eq(site, labels_get(&gateway->meta.labels, STR(SITE_LABEL)));
}

static bool limits_listener(const struct object *o, const struct listener_scope *scope)
{
    const struct rate_limit *r = o->spec;

    for (size_t i = 0; scope->server && i < r->limits_count; i++) {
        if (r->limits[i].route.n == 0)
            return true;
        for (size_t k = 0; k < scope->route_count; k++) {
            if (str_eq(r->limits[i].route, scope->routes[k]) &&
                !is_of_other_site(o, scope->gateway))
                return true;
        }
    }
    return !scope->server;
}

void gateway_policies_compile(struct gateway_policies *all, const struct listener_scope *scope,
                              struct listener *l)
{
    struct compiler *b = all->b;
    struct object **const policies = b->authorizations, **const limits = b->limits;
    const size_t policy_count = b->authorization_count, limit_count = b->limit_count;

    b->authorizations = all->chosen;
    b->authorization_count = choose_policies(all, scope->server, l);
    b->limits = all->chosen + b->authorization_count;
    b->limit_count = 0;
    for (size_t i = 0; i < limit_count; i++) {
        if (limits_listener(limits[i], scope))
            b->limits[b->limit_count++] = limits[i];
    }
    compile_limits(b, all->service, l);
    compile_authorizers(b, all->service, l);
    compile_authorization(b, all->service, l);
    b->authorizations = policies;
    b->authorization_count = policy_count;
    b->limits = limits;
    b->limit_count = limit_count;
}
