#include "mesh/compile/gateway_policies.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/bounded.h"
#include "mesh/base/multimap.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/site.h"

/* A server with DENY rules of its own gets a copy of the port's, if those have few values. */
#define FEW_VALUES 64u
#define SET_KINDS  (2 * (AUTHZ_CUSTOM + 1)) /* each action, enforced and as a dry run */

/* Listeners at which a policy can match: those that fit one of the members. */
struct use {
    struct object *policy;
    const struct gateway_server *server;
    struct str name; /* a server name */
    uint16_t port;
    bool is_everywhere;
};

/* Uses of different policies, or of the same. */
struct use_list {
    const struct use **items;
    size_t count, cap;
};

/* What holds for all listeners of one port. */
struct port_rules {
    struct addr at;
    struct map policies; /* the set of their addresses */
    struct use_list by_kind[SET_KINDS];
    struct listener *common[2]; /* for HTTP and for TCP; NULL until it is needed */
    bool is_large[2];           /* its DENY rules are not to be copied */
};

struct gateway_policies {
    struct compiler *b;
    const struct local_service *service;
    struct use *uses; /* by the age of their policies */
    size_t count, cap;
    struct multimap by_server; /* the address of a server -> struct use */
    struct multimap by_port;   /* likewise; port 0 has those for all ports */
    struct host_index by_name;
    struct multimap limits; /* the name of a route, or none -> the place of a RateLimit */
    struct port_rules port; /* of the last listener */
    struct use_list found;
    struct object **chosen; /* room for the documents of one listener */
};

static void add_use(struct gateway_policies *all, struct use u)
{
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
        const bool is_pattern = !str_starts(name, STR("*.")) && str_has(name, '*');

        add_use(all, (struct use){o, .name = name, .is_everywhere = is_pattern});
    }
    for (size_t i = 0; !names && i < r->to_count; i++)
        add_ports(all, o, &r->to[i].operation);
    if (!names && r->to_count == 0)
        add_use(all, (struct use){o, .is_everywhere = true});
}

/* Return a copy of the policy that has only this rule, or with NULL none. `source` is the digest of
 * what else the rule is made from. */
static struct object *with_rule(struct arena *a, const struct object *o, struct authz_rule *rule,
                                uint64_t source)
{
    const uint64_t digest = o->digest && source ? o->digest * 31 + source : 0;
    struct authorization_policy *p = ARENA_NEW(a, struct authorization_policy);
    struct object *copy = ARENA_NEW(a, struct object);

    *p = *(const struct authorization_policy *)o->spec;
    p->rules = rule;
    p->rules_count = rule != NULL;
    *copy = (struct object){.meta = o->meta, .spec = p, .digest = digest};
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
        add_use(all, (struct use){with_rule(&all->b->tmp, o, NULL, 1), .is_everywhere = true});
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
                           const struct object *site)
{
    const struct gateway *g = site->spec;
    const struct authorization_policy *p = o->spec;
    struct arena *a = &all->b->tmp;

    if (p->rules_count == 0 || p->action == AUTHZ_ALLOW)
        return;
    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        const uint64_t source = site->digest * (2 * (uint64_t)(s - g->servers) + 1);

        if (site_server_routes(s, mesh_config_trusts_proxies(all->b->mesh)) &&
            site_missed_host(p, s).n)
            add_use(all, (struct use){
                             with_rule(a, o, rule_for_server(a, p->rules, s), source), .server = s,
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

static struct str key_of(const uintptr_t *address)
{
    return (struct str){(const char *)address, sizeof(*address)};
}

static void index_use(struct gateway_policies *all, struct use *u)
{
    if (u->server)
        multimap_add(&all->by_server, key_of(&(uintptr_t){(uintptr_t)u->server}), u);
    if (u->is_everywhere || u->port)
        multimap_add(&all->by_port, key_of(&(uintptr_t){u->is_everywhere ? 0 : u->port}), u);
    else if (u->name.n)
        host_index_add(&all->by_name, u->name, u);
}

static void index_limits(struct gateway_policies *all)
{
    for (size_t i = 0; i < all->b->limit_count; i++) {
        const struct rate_limit *r = all->b->limits[i]->spec;

        for (size_t k = 0; k < r->limits_count; k++)
            multimap_add(&all->limits, r->limits[k].route, &all->b->limits[i]);
    }
}

struct gateway_policies *gateway_policies_list(struct compiler *b, const struct local_service *s)
{
    struct gateway_policies *all = ARENA_NEW(&b->tmp, struct gateway_policies);
    struct map providers = {0}, sites = {0};

    *all = (struct gateway_policies){.b = b, .service = s};
    for (size_t i = 0; b->authorization_count > 0 && i < b->gateway_count; i++) {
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
            extend_to_site(all, o, site);
    }
    map_done(&providers);
    map_done(&sites);
    for (size_t i = 0; i < all->count; i++)
        index_use(all, &all->uses[i]);
    index_limits(all);
    all->chosen = ARENA_ARRAY(&b->tmp, all->count + b->limit_count + 1, struct object *);
    return all;
}

static void forget_port(struct port_rules *p)
{
    map_done(&p->policies);
    for (size_t i = 0; i < COUNT(p->by_kind); i++)
        mem_free(p->by_kind[i].items);
    *p = (struct port_rules){0};
}

void gateway_policies_done(struct gateway_policies *all)
{
    forget_port(&all->port);
    multimap_done(&all->by_server);
    multimap_done(&all->by_port);
    host_index_done(&all->by_name);
    multimap_done(&all->limits);
    mem_free(all->found.items);
}

/* ---- choosing ---- */

static unsigned kind_of(const struct object *policy)
{
    const struct authorization_policy *p = policy->spec;

    return 2 * (unsigned)p->action + authorization_is_dry_run(policy);
}

static void list_add(struct use_list *l, const struct use *u)
{
    ARRAY_PUSH(l->items, l->count, l->cap, u);
}

static void choose_kind(struct gateway_policies *all, unsigned kind)
{
    for (size_t i = 0; i < all->port.by_kind[kind].count; i++)
        list_add(&all->found, all->port.by_kind[kind].items[i]);
}

static int by_age(const void *x, const void *y)
{
    const struct use *const *a = x, *const *b = y;

    return (*a > *b) - (*a < *b);
}

/* Make the policies of the uses that were found those that the compiler sees. */
static void take_found(struct gateway_policies *all)
{
    struct compiler *b = all->b;

    if (all->found.count > 1)
        qsort(all->found.items, all->found.count, sizeof(const struct use *), by_age);
    b->authorizations = all->chosen;
    b->authorization_count = 0;
    for (size_t i = 0; i < all->found.count; i++) {
        if (i == 0 || all->found.items[i]->policy != all->found.items[i - 1]->policy)
            NEXT_SLOT(all->chosen, b->authorization_count, all->count) =
                all->found.items[i]->policy;
    }
    all->found.count = 0;
}

/* ---- one port ---- */

static void add_port_uses(struct gateway_policies *all, struct str key)
{
    const struct multimap_list uses = multimap_get(&all->by_port, key);
    struct port_rules *p = &all->port;

    for (size_t i = 0; i < uses.count; i++) {
        const struct use *u = uses.items[i];

        if (!map_put(&p->policies, key_of(&(uintptr_t){(uintptr_t)u->policy}), p))
            list_add(&p->by_kind[kind_of(u->policy)], u);
    }
}

/* A Unix socket has no port, and gets the policies of all. */
static void begin_port(struct gateway_policies *all, const struct listener *l)
{
    const struct map_entry *e;

    forget_port(&all->port);
    all->port.at = l->at;
    add_port_uses(all, key_of(&(uintptr_t){0}));
    add_port_uses(all, key_of(&(uintptr_t){l->at.port}));
    for (size_t i = 0; l->socket.n && (e = map_each(&all->by_port.lists, &i));)
        add_port_uses(all, e->key);
}

static bool is_denial(const struct policy_set *set)
{
    return set->action == POLICY_DENY && !set->is_dry_run;
}

static size_t count_values(const struct authorization_rule *r)
{
    size_t count = 1;

    for (const struct clause_group *g = r->groups; g < r->groups + r->group_count; g++) {
        for (const struct clause *c = g->clauses; c < g->clauses + g->count; c++) {
            for (size_t i = 0; i < c->count; i++)
                count += c->conditions[i].one_of_count + c->conditions[i].none_of_count;
        }
    }
    return count;
}

static bool has_large_denials(const struct listener *l)
{
    size_t count = 0;

    for (size_t i = 0; i < l->policy_count; i++) {
        const struct policy_set *set = &l->policies[i];

        for (size_t k = 0; is_denial(set) && k < set->rule_count && count <= FEW_VALUES; k++)
            count += count_values(&set->rules[k]);
    }
    return count > FEW_VALUES;
}

static struct listener *common_of(struct gateway_policies *all, const struct listener *l)
{
    const bool is_tcp = l->protocol == APP_TCP;
    struct port_rules *p = &all->port;

    if (!addr_eq(&p->at, &l->at))
        begin_port(all, l);
    if (p->common[is_tcp])
        return p->common[is_tcp];
    for (unsigned kind = 0; kind < SET_KINDS; kind++)
        choose_kind(all, kind);
    take_found(all);
    p->common[is_tcp] = compile_common_rules(all->b, all->service, l);
    p->is_large[is_tcp] = has_large_denials(p->common[is_tcp]);
    return p->common[is_tcp];
}

/* ---- one listener ---- */

static void choose_own(void *arg, void *use)
{
    struct gateway_policies *all = arg;
    const struct use *u = use;

    if (!map_get(&all->port.policies, key_of(&(uintptr_t){(uintptr_t)u->policy})))
        list_add(&all->found, u);
}

/* The rules of one kind are one set, so a server with rules of its own needs the port's among them.
 * Only DENY rules mean the same in two sets. Returns true if they are left in two. */
static bool choose_policies(struct gateway_policies *all, const struct gateway_server *s,
                            const struct listener *l)
{
    const bool is_split = all->port.is_large[l->protocol == APP_TCP];
    const struct multimap_list own =
        multimap_get(&all->by_server, key_of(&(uintptr_t){(uintptr_t)s}));
    unsigned kinds = BIT(2 * AUTHZ_CUSTOM) | BIT(2 * AUTHZ_CUSTOM + 1);

    for (size_t i = 0; i < own.count; i++)
        choose_own(all, own.items[i]);
    for (size_t i = 0; s && i < s->hosts_count; i++)
        host_index_each(&all->by_name, arena_lower(&all->b->tmp, site_bare_host(s->hosts[i])),
                        choose_own, all);
    for (size_t i = 0; i < all->found.count; i++)
        kinds |= BIT(kind_of(all->found.items[i]->policy));
    for (unsigned kind = 0; kind < SET_KINDS; kind++) {
        if ((kinds & BIT(kind)) && !(is_split && kind == 2 * AUTHZ_DENY))
            choose_kind(all, kind);
    }
    take_found(all);
    return is_split;
}

/* The order of compile_authorization(). */
static unsigned rank_of(const struct policy_set *set)
{
    return 4 * (unsigned)set->action + 2 * (unsigned)set->is_tcp + set->is_dry_run;
}

/* Add the sets of the port that the listener's own do not include. */
static void add_common_sets(struct listener *l, bool is_split)
{
    const struct listener *common = l->common;
    const struct policy_set *own = l->policies;
    const size_t own_count = l->policy_count, room = own_count + common->policy_count;
    size_t next = 0;

    if (common->policy_count == 0)
        return;
    l->policies = ARENA_ARRAY(&l->part.arena, room, struct policy_set);
    l->policy_count = 0;
    for (size_t i = 0; i < common->policy_count; i++) {
        const struct policy_set *set = &common->policies[i];
        bool is_included = false;

        for (; next < own_count && rank_of(&own[next]) <= rank_of(set); next++) {
            is_included |= rank_of(&own[next]) == rank_of(set);
            NEXT_SLOT(l->policies, l->policy_count, room) = own[next];
        }
        if (!is_included || (is_split && is_denial(set)))
            NEXT_SLOT(l->policies, l->policy_count, room) = *set;
    }
    while (next < own_count)
        NEXT_SLOT(l->policies, l->policy_count, room) = own[next++];
}

/* The limit of a site leaves alone the rules of another that have the same name. */
static bool is_of_other_site(const struct object *o, const struct object *gateway)
{
    const struct str site = labels_get(&o->meta.labels, STR(SITE_LABEL));

    return site.n && site_is_gateway(gateway) &&
           !str_eq(site, labels_get(&gateway->meta.labels, STR(SITE_LABEL)));
}

static int by_place(const void *x, const void *y)
{
    struct object *const *const *a = x, *const *const *b = y;

    return (*a > *b) - (*a < *b);
}

/* Make the limits that can count requests of a chain those that the compiler sees. */
static void choose_limits(struct gateway_policies *all, const struct listener_scope *scope)
{
    struct compiler *b = all->b;
    const size_t room = b->limit_count;
    struct object ***places = NULL;
    size_t count = 0, cap = 0;
    struct map routes = {0};

    for (size_t i = 0; i <= scope->route_count; i++) {
        const struct str route = i < scope->route_count ? scope->routes[i] : STR("");
        const struct multimap_list list = multimap_get(&all->limits, route);

        if (map_put(&routes, route, all))
            continue;
        for (size_t k = 0; k < list.count; k++) {
            struct object **place = list.items[k];

            if (route.n == 0 || !is_of_other_site(*place, scope->gateway))
                ARRAY_PUSH(places, count, cap, place);
        }
    }
    if (count > 1)
        qsort(places, count, sizeof(*places), by_place);
    b->limits = all->chosen + b->authorization_count;
    b->limit_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || places[i] != places[i - 1])
            NEXT_SLOT(b->limits, b->limit_count, room) = *places[i];
    }
    map_done(&routes);
    mem_free(places);
}

/* The documents of the whole gateway, while the compiler sees those of one listener. */
struct choice {
    struct object **policies, **limits;
    size_t policy_count, limit_count;
    struct listener *common;
    bool is_split;
};

static struct choice choose(struct gateway_policies *all, const struct listener_scope *scope,
                            const struct listener *l)
{
    struct compiler *b = all->b;
    struct choice c = {b->authorizations, b->limits, b->authorization_count,
                       b->limit_count,    NULL,      false};

    c.common = common_of(all, l);
    c.is_split = choose_policies(all, scope->server, l);
    if (scope->server && c.limit_count > 0)
        choose_limits(all, scope);
    return c;
}

static void end_choice(struct compiler *b, const struct choice *c)
{
    b->authorizations = c->policies;
    b->authorization_count = c->policy_count;
    b->limits = c->limits;
    b->limit_count = c->limit_count;
}

uint64_t gateway_policies_digest(struct gateway_policies *all, const struct listener_scope *scope,
                                 const struct listener *l)
{
    const struct choice c = choose(all, scope, l);
    struct compiler *b = all->b;
    struct inputs *in = &b->inputs;

    inputs_begin(in, "policies", STR_NONE);
    inputs_digest(in, reuse_digest(&c.common->part));
    for (size_t i = 0; i < b->authorization_count; i++)
        inputs_digest(in, b->authorizations[i]->digest);
    for (size_t i = 0; i < b->limit_count; i++)
        inputs_digest(in, b->limits[i]->digest);
    end_choice(b, &c);
    return inputs_end(in);
}

void gateway_policies_compile(struct gateway_policies *all, const struct listener_scope *scope,
                              struct listener *l)
{
    const struct choice c = choose(all, scope, l);
    struct compiler *b = all->b;

    compile_take_common_rules(l, c.common);
    compile_limits(b, all->service, l);
    compile_authorizers(b, all->service, l);
    l->policy_count = 0;
    compile_authorization(b, all->service, l);
    add_common_sets(l, c.is_split);
    end_choice(b, &c);
}
