/* Does a change let requests avoid a policy that has applied to their route?
 *
 * A request enters a route by a gateway, a port and a host name (entrances.h). A policy that
 * applied to some entrance before the change must apply to each gateway, port and host that the
 * change adds, or the change is refused. The same change may edit the policy, or delete it. A host
 * that another route has served in the same way gains nothing, and may be added.
 *
 * A route that is new to a host is compared with the policies that name the host. So it makes no
 * difference whether a former route was deleted earlier, or still exists beside it. A policy that
 * is new to a host is compared with its routes in the same way. */
#include "mesh/analysis/entrances.h"

#include "mesh/analysis/relations.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/selectors.h"
#include "mesh/document/derivation.h"
#include "mesh/document/encode.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

#define LOOKUP_STEPS 16u

struct review {
    struct world *w;
    struct findings *f;
    const struct derivation *before;
    struct object_list general; /* the policies for any host, or for a wildcard */
    const struct moved_route *route;
    struct object_list policies; /* those that may concern the route */
};

/* ---- gateways ---- */

static struct selection gateways_of(struct world *w, const struct object *gateway)
{
    return workloads_select(
        w, (struct workload_query){.roles = ROLE_OF_GATEWAY,
                                   .ns = gateway_is_scoped(gateway) ? gateway->meta.ns : STR_NONE,
                                   .labels = &((const struct gateway *)gateway->spec)->selector});
}

/* A gateway that has not joined yet is known only by the labels that select it. */
static struct known_workload awaited_by(const struct object *gateway)
{
    return (struct known_workload){.role = ROLE_OF_GATEWAY,
                                   .ns = gateway->meta.ns,
                                   .labels = ((const struct gateway *)gateway->spec)->selector};
}

static bool selects(const struct world *w, const struct object *policy,
                    const struct known_workload *k)
{
    const struct policy_target *target = catalog_policy_target(policy);
    const bool is_gateway = k->role == ROLE_OF_GATEWAY;
    const struct target_ref *t;

    for (size_t i = 0; (t = policy_target_at(target, i)); i++) {
        if (str_eq(policy->meta.ns, k->ns) && target_ref_is_gateway(t) == is_gateway &&
            str_eq(t->name, is_gateway ? labels_get(&k->labels, STR(GATEWAY_NAME_LABEL)) : k->name))
            return true;
    }
    return !policy_target_at(target, 0) && labels_match(&k->labels, &target->selector.labels) &&
           (str_eq(policy->meta.ns, k->ns) || str_eq(policy->meta.ns, w->root_namespace));
}

static bool selects_any(struct world *w, const struct object *policy, struct selection all,
                        struct known_workload awaited)
{
    const struct known_workload *k = selection_next(&all);

    if (!k)
        return selects(w, policy, &awaited);
    while (k && world_may_search(w, 1) && !selects(w, policy, k))
        k = selection_next(&all);
    return k != NULL;
}

static bool is_at_gateway(struct world *w, const struct object *policy, const struct entrance *e)
{
    return world_may_search(w, LOOKUP_STEPS) &&
           selects_any(w, policy, gateways_of(w, e->gateway), awaited_by(e->gateway));
}

static bool selects_destination(struct world *w, void *arg, struct str fqdn)
{
    const struct object *policy = *(const struct object **)arg;
    struct workload_query q = {.roles = ROLE_OF_SERVICE};
    struct label app = {.key = STR("app")};

    if (!str_cut(&fqdn, '.', &q.name) || !str_cut(&fqdn, '.', &q.ns))
        return false;
    app.value = q.name;
    return selects_any(
        w, policy, workloads_select(w, q),
        (struct known_workload){
            .role = ROLE_OF_SERVICE, .ns = q.ns, .name = q.name, .labels = {&app, 1}});
}

typedef bool backend_test(struct world *w, void *arg, struct str fqdn);

static bool has_destination(struct world *w, const struct object *rules, const struct http_rule *r,
                            backend_test *test, void *arg)
{
    for (size_t i = 0; i < r->route_count && world_may_search(w, 4 * LOOKUP_STEPS); i++) {
        if (test(w, arg, world_fqdn(w, r->route[i].destination.host, rules->meta.ns)))
            return true;
    }
    return false;
}

/* Does the test hold for a destination of the VirtualService, or of a delegate? */
static bool has_backend(struct world *w, const struct object *rules, backend_test *test, void *arg)
{
    const struct virtual_service *vs = rules->spec;
    bool has = false;

    for (size_t i = 0; i < vs->http_count && !has; i++) {
        const struct object *o = gateway_protections_delegate(w, rules, &vs->http[i]);
        const struct virtual_service *delegate = o ? o->spec : NULL;

        has = has_destination(w, rules, &vs->http[i], test, arg);
        for (size_t k = 0; o && k < delegate->http_count && !has && world_may_search(w, 1); k++)
            has = has_destination(w, o, &delegate->http[k], test, arg);
    }
    return has;
}

static bool is_at_backend(struct world *w, const struct object *policy, const struct object *rules)
{
    return has_backend(w, rules, selects_destination, &policy);
}

static bool is_allow(const struct object *o)
{
    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY &&
           ((const struct authorization_policy *)o->spec)->action == AUTHZ_ALLOW;
}

static bool has_rules_of(const struct node *spec, const struct node *other)
{
    for (const struct node *n = other->first; n; n = n->next) {
        const struct node *twin = node_get(spec, n->key);

        if (!str_has_word(STR("selector targetRef targetRefs"), n->key) &&
            !(twin && node_eq(n, twin)))
            return false;
    }
    return true;
}

/* Under any ALLOW policy, a gateway admits only what is written. */
static bool is_copy(struct world *w, const struct object *policy, const struct object *copy)
{
    const struct node *spec, *other;
    struct arena a;
    bool is;

    if (is_allow(policy) && is_allow(copy))
        return true;
    if (!world_may_search(w, 64 * LOOKUP_STEPS))
        return false;
    arena_init(&a);
    spec = encode_spec(policy, &a);
    other = encode_spec(copy, &a);
    is = has_rules_of(spec, other) && has_rules_of(other, spec);
    arena_done(&a);
    return is;
}

static bool has_copy_in(struct world *w, const struct object_list *list,
                        const struct object *policy, const struct known_workload *k)
{
    for (size_t i = 0; i < list->count && world_may_search(w, 1); i++) {
        const struct object *o = list->items[i];

        if (o->meta.kind == policy->meta.kind && selects(w, o, k) && is_copy(w, policy, o))
            return true;
    }
    return false;
}

static bool had_gateway(const struct review *x, const struct known_workload *k)
{
    for (const struct entrance *e = x->route->before; e && world_may_search(x->w, 2); e = e->next) {
        if (gateway_reaches(e->gateway, k->ns) &&
            labels_match(&k->labels, &((const struct gateway *)e->gateway->spec)->selector))
            return true;
    }
    return false;
}

static bool had_gateway_of(const struct review *x, const struct entrance *e)
{
    const struct known_workload awaited = awaited_by(e->gateway);
    struct selection all = gateways_of(x->w, e->gateway);
    const struct known_workload *k = selection_next(&all);

    return had_gateway(x, k ? k : &awaited);
}

static bool misses_gateway(const struct review *x, const struct object *policy,
                           const struct known_workload *k)
{
    return !selects(x->w, policy, k) && !had_gateway(x, k) &&
           !has_copy_in(x->w, &x->policies, policy, k);
}

/* Name a gateway that is new to the route and that the policy does not cover, or return an empty
 * text. */
static struct str find_new_gateway(const struct review *x, const struct object *policy,
                                   const struct object *gateway)
{
    const struct known_workload awaited = awaited_by(gateway);
    struct selection all = gateways_of(x->w, gateway);
    const struct known_workload *k = selection_next(&all);

    if (!k && misses_gateway(x, policy, &awaited))
        return STR("that is yet to join");
    for (; k && world_may_search(x->w, 1); k = selection_next(&all)) {
        if (misses_gateway(x, policy, k))
            return arena_printf(&x->w->scratch, "%.*s/%.*s", STR_ARG(k->ns), STR_ARG(k->name));
    }
    return STR_NONE;
}

/* ---- hosts and ports ---- */

enum rule_field {
    BY_HOST = 1,
    BY_SERVER_NAME = 2,
    BY_PORT = 4,
    BY_PART = 8, /* a rule for one host that a wildcard serves counts as one for the wildcard */
};

/* What a policy says of one entrance. Each operation of a rule counts as a rule. */
struct verdict {
    size_t matching; /* rules */
    size_t deciding; /* those, and the ones that exempt the entrance by name */
    unsigned misses; /* the fields by which the others fail */
};

struct rule_test {
    struct world *w;
    const struct entrance *e;
    unsigned fields; /* those that count */
    unsigned misses;
    bool is_exempt;
};

static bool names(const struct rule_test *t, enum rule_field field, const struct str *list,
                  size_t count)
{
    for (size_t i = 0; i < count && world_may_search(t->w, 1); i++) {
        if (field == BY_PORT ? str_uint_or_zero(list[i], UINT16_MAX) == t->e->port
                             : match_host_covers(url_host_of(list[i]), t->e->host))
            return true;
    }
    return false;
}

static bool names_part(const struct rule_test *t, const struct authz_condition *c)
{
    for (size_t i = 0; i < c->values_count && world_may_search(t->w, 1); i++) {
        const struct str host = url_host_of(c->values[i]);

        if (match_host_covers(t->e->host, host) &&
            multimap_get(&t->w->index->gateway_hosts, host).count == 0)
            return true;
    }
    return false;
}

static void test_field(struct rule_test *t, enum rule_field field, const struct authz_condition *c)
{
    if (!(t->fields & field))
        return;
    if (names(t, field, c->not_values, c->not_values_count))
        t->is_exempt = true;
    else if (c->values_count > 0 && !names(t, field, c->values, c->values_count) &&
             !(field != BY_PORT && (t->fields & BY_PART) && names_part(t, c)))
        t->misses |= field;
}

static void test_operation(struct rule_test *t, const struct authz_operation *o)
{
    test_field(t, BY_HOST,
               &(struct authz_condition){.values = o->hosts,
                                         .values_count = o->hosts_count,
                                         .not_values = o->not_hosts,
                                         .not_values_count = o->not_hosts_count});
    test_field(t, BY_PORT,
               &(struct authz_condition){.values = o->ports,
                                         .values_count = o->ports_count,
                                         .not_values = o->not_ports,
                                         .not_values_count = o->not_ports_count});
}

static void add_rule(struct verdict *v, struct rule_test common, const struct authz_rule *r)
{
    for (size_t i = 0; i < r->when_count && world_may_search(common.w, 1); i++) {
        if (str_eq(r->when[i].key, STR("connection.sni")))
            test_field(&common, BY_SERVER_NAME, &r->when[i]);
        if (str_eq(r->when[i].key, STR("destination.port")))
            test_field(&common, BY_PORT, &r->when[i]);
    }
    for (size_t i = 0; i < MAX(r->to_count, 1) && world_may_search(common.w, 1); i++) {
        struct rule_test t = common;

        if (r->to_count > 0)
            test_operation(&t, &r->to[i].operation);
        v->matching += !t.misses && !t.is_exempt;
        v->deciding += !t.misses || t.is_exempt;
        v->misses |= t.is_exempt ? 0 : t.misses;
    }
}

static bool limits_route(struct world *w, const struct rate_limit *r, const struct entrance *e)
{
    const struct virtual_service *vs = e->rules->spec;

    for (size_t i = 0; i < r->limits_count && world_may_search(w, 1 + vs->http_count); i++) {
        for (size_t k = 0; k < vs->http_count; k++) {
            if (r->limits[i].route.n == 0 || str_eq(r->limits[i].route, vs->http[k].name))
                return true;
        }
    }
    return false;
}

/* Only DENY and CUSTOM leave alone the hosts and ports that they do not name. */
static struct verdict judge_rules(struct world *w, const struct object *policy,
                                  const struct entrance *e, unsigned fields)
{
    const struct authorization_policy *p = policy->spec;
    struct verdict v = {0};

    if (policy->meta.kind->id == KIND_RATE_LIMIT)
        return (struct verdict){limits_route(w, policy->spec, e), 1, 0};
    if (policy->meta.kind->id != KIND_AUTHORIZATION_POLICY || p->action == AUTHZ_ALLOW)
        return (struct verdict){1, 1, 0};
    for (size_t i = 0; i < p->rules_count && world_may_search(w, 1); i++)
        add_rule(&v, (struct rule_test){.w = w, .e = e, .fields = fields}, &p->rules[i]);
    return v;
}

static bool has_host(struct world *w, const struct entrance *list, struct str host)
{
    while (list && world_may_search(w, 1) && !match_host_covers(list->host, host))
        list = list->next;
    return list != NULL;
}

static struct verdict judge(const struct review *x, const struct object *policy,
                            const struct entrance *e, unsigned fields)
{
    const bool was_wildcard = str_has(e->host, '*') && has_host(x->w, x->route->before, e->host);

    return judge_rules(x->w, policy, e, fields | (was_wildcard ? BY_PART : 0));
}

/* ---- a host that comes from another route ---- */

static bool is_for_other_hosts(const struct node *rule, struct str host)
{
    const struct node *m = node_first(rule, "match");

    while (m && !str_has(host, '*') && node_path(m, "authority.exact") &&
           !match_host_covers(url_host_of(node_text(m, "authority.exact")), host))
        m = m->next;
    return node_first(rule, "match") && !m;
}

static bool has_same(const struct node *a, const struct node *b, const char *path)
{
    const struct node *x = node_path(a, path), *y = node_path(b, path);

    return x && y ? node_eq(x, y) : x == y;
}

static bool forwards_alike(const struct node *a, const struct node *b)
{
    return has_same(a, b, "route") && has_same(a, b, "delegate") && has_same(a, b, "rewrite") &&
           has_same(a, b, "headers.request") && has_same(a, b, "fault");
}

/* The host must keep its rules, unless it had a single one for all requests. */
static bool leads_no_further(const struct entrance *former, const struct entrance *e)
{
    struct arena a = {0};
    const struct node *had = node_first(encode_spec(former->rules, &a), "http"),
                      *r = node_first(encode_spec(e->rules, &a), "http");
    const bool took_all = had && !had->next && !node_path(had, "match");
    bool is = had && r;

    for (; r && is; r = r->next) {
        if (is_for_other_hosts(r, e->host) ||
            (took_all && !node_path(r, "route") && !node_path(r, "delegate")))
            continue;
        is = had && forwards_alike(had, r) && (took_all || has_same(had, r, "match"));
        had = is && !took_all ? had->next : had;
    }
    arena_done(&a);
    return is;
}

static bool is_same_entrance(const struct entrance *a, const struct entrance *b)
{
    return str_eq(a->host, b->host) && a->port == b->port &&
           str_eq(a->gateway->meta.ns, b->gateway->meta.ns) &&
           str_eq(a->gateway->meta.name, b->gateway->meta.name) &&
           str_eq(a->rules->meta.ns, b->rules->meta.ns); /* for short names of backends */
}

static bool was_served_alike(const struct review *x, const struct entrance *e)
{
    const struct moved_route *r = entrances_list_former(x->w, x->before, e->host);

    for (; r; r = r->next) {
        for (const struct entrance *b = r->before; b && world_may_search(x->w, 1); b = b->next) {
            if (is_same_entrance(b, e) && world_may_search(x->w, 64 * LOOKUP_STEPS) &&
                leads_no_further(b, e))
                return true;
        }
    }
    return false;
}

/* ---- one policy and one route ---- */

#define BY_NAMES (BY_HOST | BY_SERVER_NAME)

struct coverage {
    const struct object *policy, *former;
    unsigned fields;              /* at a backend, only BY_HOST: every gateway and port reach it */
    const struct entrance *first; /* that it covered */
    size_t needed;                /* the rules that must decide an entrance */
    bool was_partial;             /* it left a host of the route alone */
};

/* The restrictions of a site follow its Gateway (sites.c). */
static bool is_sites_own(const struct object *policy, const struct entrance *e)
{
    const struct str name = policy->meta.name, site = e->gateway->meta.name;

    if (policy->meta.kind->id != KIND_AUTHORIZATION_POLICY || !site_is_gateway(e->gateway) ||
        !str_starts(name, site) || name.n <= site.n + 1 || name.p[site.n] != '-')
        return false;
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        if (str_eq(str_sub(name, site.n + 1, name.n - site.n - 1),
                   str_from(site_restriction_names[i])))
            return true;
    }
    return false;
}

static void find_coverage(const struct review *x, struct coverage *c)
{
    for (const struct entrance *e = x->route->before; e && world_may_search(x->w, 1); e = e->next) {
        size_t rules;

        c->was_partial |= !judge_rules(x->w, c->former, e, c->fields & BY_NAMES).deciding;
        if (!judge(x, c->former, e, c->fields).matching ||
            (c->fields != BY_HOST && !is_at_gateway(x->w, c->former, e)))
            continue;
        rules = judge(x, c->policy, e, c->fields).deciding;
        c->needed = MAX(c->first ? MIN(c->needed, rules) : rules, 1);
        c->first = e;
    }
}

static bool has_port(struct world *w, const struct entrance *list, uint32_t port)
{
    while (list && world_may_search(w, 1) && list->port != port)
        list = list->next;
    return list != NULL;
}

/* Has the change taken the route out of the policy by editing that? */
static bool is_lifted(const struct review *x, const struct coverage *c)
{
    const unsigned fields = c->fields & BY_NAMES;

    if (judge(x, c->policy, c->first, fields).matching)
        return false;
    for (const struct entrance *e = x->route->after; e; e = e->next) {
        if (judge(x, c->policy, e, fields).matching)
            return false;
    }
    return true;
}

/* Return the document of the change at which to report. */
static struct check cause_of(const struct review *x, const struct entrance *e)
{
    const struct derivation *d = x->w->index->derivation;
    const struct object *source = d ? derivation_origin(d, &e->gateway->meta).document : NULL;
    const struct object *suspects[] = {source ? source : e->gateway, x->route->route};

    for (size_t i = 0; i < COUNT(suspects); i++) {
        const struct object_meta *m = &suspects[i]->meta;
        const struct object *o = world_touched(x->w, m->kind->id, m->ns, m->name);

        if (o)
            return (struct check){&o->meta, x->f};
    }
    return (struct check){&x->w->touched->items[0]->meta, x->f};
}

static void report_host(const struct review *x, const struct coverage *c, const struct entrance *e,
                        unsigned misses)
{
    const struct check at = cause_of(x, e);

    UNSAFE(&at, misses & BY_HOST ? FIND_HOST_AVOIDS_POLICY : FIND_SITE_LEAVES_POLICY, NULL,
           "%.*s restricts %.*s, and would not cover %.*s",
           STR_ARG(object_label(&x->w->scratch, &c->policy->meta)), STR_ARG(c->first->host),
           STR_ARG(e->host))
        ->hint = arena_printf(x->f->arena, "first add that to its %s%s%s",
                              misses & BY_HOST ? "hosts" : "", misses == BY_NAMES ? " and " : "",
                              misses & BY_SERVER_NAME ? "connection.sni" : "");
}

/* Returns true if there is a finding. */
static bool check_host_and_port(const struct review *x, const struct coverage *c,
                                const struct entrance *e)
{
    struct world *w = x->w;
    const struct verdict v = judge(x, c->policy, e, c->fields);
    const bool has_followed = is_sites_own(c->policy, c->first);
    struct verdict by_names;
    struct check at;

    if (v.deciding >= c->needed)
        return false;
    by_names = judge(x, c->policy, e, c->fields & BY_NAMES);
    if (by_names.deciding < c->needed) {
        /* A policy for only some hosts of a route does not concern a further one. */
        if (!has_followed && (has_host(w, x->route->before, e->host) ||
                              (c->was_partial && has_host(w, x->route->after, c->first->host)) ||
                              was_served_alike(x, e)))
            return false;
        report_host(x, c, e, by_names.misses);
        return true;
    }
    if (!has_followed && has_port(w, x->route->before, e->port))
        return false;
    at = cause_of(x, e);
    UNSAFE(&at, FIND_SITE_LEAVES_POLICY, NULL, "%.*s restricts %.*s, but not at its new port %u",
           STR_ARG(object_label(&w->scratch, &c->policy->meta)), STR_ARG(c->first->host), e->port)
        ->hint = STR("first add that to its ports, or to notPorts to leave it open");
    return true;
}

/* Returns true if there is a finding. */
static bool check_gateway(const struct review *x, const struct coverage *c,
                          const struct entrance *e)
{
    const struct str gateway = find_new_gateway(x, c->policy, e->gateway);
    struct check at;

    if (gateway.n == 0)
        return false;
    at = cause_of(x, e);
    UNSAFE(&at, FIND_SITE_LEAVES_POLICY, NULL,
           "%.*s has applied to %.*s, but does not select its new gateway %.*s",
           STR_ARG(object_label(&x->w->scratch, &c->policy->meta)), STR_ARG(c->first->host),
           STR_ARG(gateway))
        ->hint = STR("first apply a copy that selects that gateway");
    return true;
}

static void check_entrances(const struct review *x, const struct coverage *c)
{
    struct world *w = x->w;

    for (const struct entrance *e = x->route->after; e && world_may_search(w, 1); e = e->next) {
        const bool is_at_gateways = c->fields != BY_HOST;

        if (is_sites_own(c->policy, e))
            continue;
        if (is_at_gateways && judge(x, c->policy, e, BY_NAMES).matching && check_gateway(x, c, e))
            return;
        /* A gateway that the route has had without the policy may change freely. */
        if (is_at_gateways && !is_at_gateway(w, c->policy, e) && had_gateway_of(x, e))
            continue;
        if (check_host_and_port(x, c, e))
            return;
    }
}

/* An editor is not told of the policies of other teams, nor held up by them, unless the route uses
 * their gateway. */
static bool is_binding_at(struct world *w, const struct object *policy, const struct entrance *e)
{
    const struct validate_scope *scope = w->scope;
    const struct object *last = NULL;
    bool is = world_is_binding(w, policy->meta.ns);
    struct str ns;

    for (; e && !is && world_may_search(w, 1); last = e->gateway, e = e->next) {
        is = str_eq(policy->meta.ns, e->gateway->meta.ns);
        if (e->gateway == last || gateway_is_scoped(e->gateway) || !scope || !scope->gateway_ns ||
            !is_at_gateway(w, policy, e))
            continue;
        for (size_t i = 0; !is && scope->gateway_ns(scope->arg, e->gateway, &i, &ns);)
            is = str_eq(policy->meta.ns, ns);
    }
    return is;
}

static void compare_coverage(const struct review *x, const struct object *policy)
{
    struct world *w = x->w;
    const struct object_meta *m = &policy->meta;
    struct coverage c = {.policy = policy, .fields = BY_NAMES | BY_PORT};

    if (!is_binding_at(w, policy, x->route->before))
        return;
    c.former = world_touched(w, m->kind->id, m->ns, m->name) ? world_replaced(w, m) : policy;
    if (!c.former || !selectors_may_restrict(c.former))
        return;
    find_coverage(x, &c);
    if (!c.first && m->kind->id == KIND_AUTHORIZATION_POLICY && !is_allow(policy)) {
        c.fields = BY_HOST;
        c.was_partial = false;
        find_coverage(x, &c);
        if (c.first && !is_at_backend(w, c.former, c.first->rules))
            return;
    }
    if (c.first && !is_lifted(x, &c))
        check_entrances(x, &c);
}

/* ---- a route that is new to a host ---- */

struct newcomer {
    const struct review *review;
    struct arena *arena;
    const struct entrance *entrance;
    const struct object *policy;
    bool is_policy_new; /* and the route is not */
    bool is_reported;
};

static void note_condition(void *arg, enum attribute a, struct str value, const struct node *at)
{
    (void)value, (void)at;
    *(bool *)arg |= a != ATTRIBUTE_REQUEST_HOST && a != ATTRIBUTE_REQUESTED_SERVER_NAME &&
                    a != ATTRIBUTE_DOWNSTREAM_LOCAL_PORT;
}

/* One that refuses all requests for a host only says where the host is not to be served. */
static bool admits_some(const struct object *policy)
{
    const struct authorization_policy *p = policy->spec;
    bool does = p->action == AUTHZ_CUSTOM;

    authorization_each_value(p, note_condition, &does);
    return does;
}

/* Is the policy for the gateway of `e`, and for a port at which the route has its host there? */
static bool decides(const struct review *x, const struct object *policy, const struct entrance *e)
{
    if (!is_at_gateway(x->w, policy, e))
        return false;
    if (judge_rules(x->w, policy, e, BY_NAMES | BY_PORT).deciding)
        return true;
    for (const struct entrance *n = x->route->after; n && world_may_search(x->w, 1); n = n->next) {
        const struct entrance other = {n->gateway, n->rules, e->host, n->port, NULL};

        if (match_host_covers(n->host, e->host) && is_at_gateway(x->w, policy, n) &&
            judge_rules(x->w, policy, &other, BY_NAMES | BY_PORT).deciding)
            return true;
    }
    return false;
}

/* Of the policies without hosts, only those count that admit nobody unasked. */
static bool is_decided(const struct newcomer *n, const struct entrance *e)
{
    struct world *w = n->review->w;
    struct related found = {.arena = n->arena};
    size_t naming;

    if (decides(n->review, n->policy, e))
        return true;
    related_add(&found, w->index, RELATED_HOST, e->host);
    related_add(&found, w->index, RELATED_HOST, STR("*"));
    naming = found.list.count;
    if (!is_at_gateway(w, n->policy, e))
        related_add(&found, w->index, RELATED_HOST, STR(UNNAMED_HOST));
    for (size_t i = 0; i < found.list.count && world_may_search(w, LOOKUP_STEPS); i++) {
        const struct object *o = found.list.items[i];
        const struct authorization_policy *p = o->spec;

        if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY &&
            (i < naming || (p->action != AUTHZ_DENY && selectors_may_restrict(o))) &&
            decides(n->review, o, e))
            return true;
    }
    return false;
}

static bool note_backend(struct world *w, void *arg, struct str fqdn)
{
    map_put(arg, fqdn, w);
    return false;
}

static bool is_noted(struct world *w, void *arg, struct str fqdn)
{
    (void)w;
    return map_get(arg, fqdn) != NULL;
}

/* Does the route lead to a backend that the host has by another, or is it the host's only one? */
static bool leads_to_same(const struct newcomer *n, const struct entrance *e)
{
    struct world *w = n->review->w;
    struct multimap_list others = multimap_get(&w->index->gateway_hosts, e->host);
    struct map backends = {0};
    bool does;

    for (const struct object *o; (o = pop_last(&others)) && world_may_search(w, 1);) {
        if (o != e->rules)
            (void)has_backend(w, o, note_backend, &backends); /* the test never holds */
    }
    does = backends.count > 0 ? has_backend(w, e->rules, is_noted, &backends)
                              : !str_has(n->entrance->host, '*');
    map_done(&backends);
    return does;
}

static void check_newcomer_at(struct newcomer *n, struct str host)
{
    const struct review *x = n->review;
    struct world *w = x->w;
    struct entrance e = *n->entrance;
    struct selection gateways;
    struct check at;
    struct str route;

    e.host = host;
    gateways = workloads_select(w, (struct workload_query){.roles = ROLE_OF_GATEWAY});
    if (!judge_rules(w, n->policy, &e, BY_NAMES).matching || has_host(w, x->route->before, host) ||
        !selects_any(w, n->policy, gateways, awaited_by(e.gateway)) || is_decided(n, &e) ||
        !admits_some(n->policy) || !gateway_protections_forwards(e.rules->spec) ||
        is_at_backend(w, n->policy, e.rules) || !leads_to_same(n, &e))
        return;
    n->is_reported = true;
    route =
        n->is_policy_new ? object_label(&w->scratch, &x->route->route->meta) : STR("this route");
    at = n->is_policy_new ? (struct check){&n->policy->meta, x->f} : cause_of(x, &e);
    UNSAFE(&at, FIND_SITE_LEAVES_POLICY, NULL,
           "%.*s restricts %.*s, but not at the gateway or port (%u) of %.*s",
           STR_ARG(object_label(&w->scratch, &n->policy->meta)), STR_ARG(host), e.port,
           STR_ARG(route))
        ->hint = STR("apply a policy for that host there together with this; one with the action "
                     "AUDIT leaves it open");
}

static void check_below_wildcard(void *arg, enum attribute a, struct str value,
                                 const struct node *at)
{
    struct newcomer *n = arg;
    const struct str host = url_host_of(value);

    (void)at;
    if ((a == ATTRIBUTE_REQUEST_HOST || a == ATTRIBUTE_REQUESTED_SERVER_NAME) && !n->is_reported &&
        world_may_search(n->review->w, 1) && !str_has(host, '*') &&
        match_host_covers(n->entrance->host, host))
        check_newcomer_at(n, host);
}

/* Returns true if there is a finding. */
static bool check_newcomer(const struct review *x, const struct entrance *e)
{
    const struct multimap_list all = world_of_kind(x->w, KIND_AUTHORIZATION_POLICY);
    const bool is_wildcard = str_has(e->host, '*');
    struct arena a = {0};
    struct related naming = {.arena = &a};
    struct newcomer n = {.review = x, .arena = &a, .entrance = e};

    if (!is_wildcard)
        related_add(&naming, x->w->index, RELATED_HOST, e->host);
    for (size_t i = 0; i < (is_wildcard ? all.count : naming.list.count) && !n.is_reported &&
                       world_may_search(x->w, 1);
         i++) {
        n.policy = is_wildcard ? all.items[i] : naming.list.items[i];
        if (is_allow(n.policy) || !selectors_may_restrict(n.policy) ||
            !is_binding_at(x->w, n.policy, &(struct entrance){.gateway = e->gateway}))
            continue;
        if (is_wildcard)
            authorization_each_value(n.policy->spec, check_below_wildcard, &n);
        else
            check_newcomer_at(&n, e->host);
    }
    arena_done(&a);
    return n.is_reported;
}

static void check_new_hosts(const struct review *x)
{
    const struct entrance *e = x->route->after;

    while (e && world_may_search(x->w, LOOKUP_STEPS) && !check_newcomer(x, e))
        e = e->next;
}

/* ---- a policy that is new to a host ---- */

struct new_policy {
    struct newcomer newcomer;
    struct review review;
    const struct object *former; /* NULL if it refused nobody */
    struct map seen;             /* hosts */
};

/* List the routes for the host, and for the wildcards that cover it. */
static const struct moved_route *routes_of(struct world *w, struct str host)
{
    struct object_list rules = {0};
    struct str rest = host, label;

    for (bool is_last = false; !is_last;) {
        const struct multimap_list list = multimap_get(&w->index->gateway_hosts, host);

        for (size_t i = 0; i < list.count && world_may_search(w, LOOKUP_STEPS); i++)
            object_list_add(&rules, &w->scratch, list.items[i]);
        is_last = str_eq(host, STR("*"));
        host = str_cut(&rest, '.', &label) ? arena_printf(&w->scratch, "*.%.*s", STR_ARG(rest))
                                           : STR("*");
    }
    return rules.count > 1 ? entrances_list(w, &rules) : NULL;
}

static bool applies_to(struct world *w, const struct object *policy, const struct moved_route *r,
                       struct str host)
{
    for (const struct entrance *e = r->after; e && world_may_search(w, 1); e = e->next) {
        const struct entrance named = {e->gateway, e->rules, host, e->port, NULL};

        if (match_host_covers(e->host, host) && is_at_gateway(w, policy, e) &&
            judge_rules(w, policy, &named, BY_NAMES | BY_PORT).matching)
            return true;
    }
    return false;
}

static void check_other_route(struct new_policy *p, const struct moved_route *r, struct str host)
{
    struct newcomer *n = &p->newcomer;
    struct world *w = p->review.w;

    if (!world_is_binding(w, r->route->meta.ns) || applies_to(w, n->policy, r, host))
        return;
    p->review.route = r;
    for (n->entrance = r->after; n->entrance && !n->is_reported && world_may_search(w, 1);
         n->entrance = n->entrance->next) {
        if (match_host_covers(n->entrance->host, host))
            check_newcomer_at(n, host);
    }
}

/* A policy that applies to no route of the host yet may precede one. */
static void check_new_name(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct new_policy *p = arg;
    struct world *w = p->review.w;
    const struct moved_route *routes, *r;
    struct str host;

    (void)at;
    if ((a != ATTRIBUTE_REQUEST_HOST && a != ATTRIBUTE_REQUESTED_SERVER_NAME) ||
        !world_may_search(w, LOOKUP_STEPS))
        return;
    host = arena_lower(&w->scratch, url_host_of(value));
    if (str_has(host, '*') || map_put(&p->seen, host, p))
        return;
    r = routes = routes_of(w, host);
    if (!r || (p->former &&
               judge_rules(w, p->former, &(struct entrance){.host = host}, BY_NAMES).matching))
        return;
    while (r && !applies_to(w, p->newcomer.policy, r, host))
        r = r->next;
    for (; r && routes; routes = routes->next)
        check_other_route(p, routes, host);
}

static void check_new_policy(const struct review *x, const struct object *policy)
{
    const struct object *former = world_replaced(x->w, &policy->meta);
    struct arena a = {0};
    struct new_policy p = {.review = *x,
                           .former = former && selectors_may_restrict(former) ? former : NULL};

    if (policy->meta.kind->id != KIND_AUTHORIZATION_POLICY || is_allow(policy) ||
        !selectors_may_restrict(policy) || !world_is_binding(x->w, policy->meta.ns))
        return;
    p.newcomer = (struct newcomer){
        .review = &p.review, .arena = &a, .policy = policy, .is_policy_new = true};
    authorization_each_value(policy->spec, check_new_name, &p);
    map_done(&p.seen);
    arena_done(&a);
}

/* ---- all ---- */

static struct object_list restricting_of(struct related *found)
{
    const struct object_list all = related_sorted(found);
    struct object_list list = {0};

    for (size_t i = 0; i < all.count; i++) {
        if (selectors_may_restrict(all.items[i]))
            object_list_add(&list, found->arena, all.items[i]);
    }
    return list;
}

static void add_naming(struct world *w, struct related *found, const struct entrance *e)
{
    struct map seen = {0};

    for (; e; e = e->next) {
        if (!str_has(e->host, '*') && !map_put(&seen, e->host, w) &&
            world_may_search(w, 4 * LOOKUP_STEPS + found->list.count / LOOKUP_STEPS))
            related_add(found, w->index, RELATED_HOST, e->host);
    }
    map_done(&seen);
}

/* The index cannot list the hosts below a wildcard. */
static void add_for_wildcards(struct world *w, struct related *found, const struct entrance *e)
{
    const struct multimap_list all = world_of_kind(w, KIND_AUTHORIZATION_POLICY);

    while (e && !str_has(e->host, '*'))
        e = e->next;
    for (size_t i = 0; e && i < all.count && world_may_search(w, LOOKUP_STEPS); i++)
        object_list_add(&found->list, found->arena, all.items[i]);
}

static void check_route(struct review *x)
{
    struct arena a;
    struct related found = {.arena = &a};

    arena_init(&a);
    add_naming(x->w, &found, x->route->before);
    add_for_wildcards(x->w, &found, x->route->before);
    add_naming(x->w, &found, x->route->after);
    for (size_t i = 0; i < x->general.count && world_may_search(x->w, LOOKUP_STEPS); i++)
        object_list_add(&found.list, found.arena, x->general.items[i]);
    x->policies = restricting_of(&found);
    for (size_t i = 0; i < x->policies.count && world_may_search(x->w, LOOKUP_STEPS); i++)
        compare_coverage(x, x->policies.items[i]);
    arena_done(&a);
}

/* Gateways that have the same key select the same workloads. */
static void note_gateways(struct world *w, struct map *by_selector, const struct entrance *e)
{
    for (const struct object *last = NULL; e; last = e->gateway, e = e->next) {
        const struct labels *l = &((const struct gateway *)e->gateway->spec)->selector;
        struct str key;

        if (e->gateway == last)
            continue;
        key = arena_printf(&w->scratch, "%d %.*s", gateway_is_scoped(e->gateway),
                           STR_ARG(e->gateway->meta.ns));
        for (size_t i = 0; i < l->count && world_may_search(w, key.n); i++)
            key = arena_printf(&w->scratch, "%.*s %.*s=%.*s", STR_ARG(key),
                               STR_ARG(l->items[i].key), STR_ARG(l->items[i].value));
        map_put(by_selector, key, arena_copy(&w->scratch, e, sizeof(*e)));
    }
}

static bool is_at_any(struct world *w, const struct object *policy, const struct map *by_selector)
{
    const struct map_entry *e;

    for (size_t i = 0; world_may_search(w, 1) && (e = map_each(by_selector, &i));) {
        if (is_at_gateway(w, policy, e->value))
            return true;
    }
    return false;
}

/* Most policies that name no host are those of services, and concern no route. */
static struct object_list find_general(struct world *w, const struct moved_route *r)
{
    struct related found = {.arena = &w->scratch}, unnamed = found;
    struct map by_selector = {0};

    for (; r; r = r->next) {
        note_gateways(w, &by_selector, r->before);
        note_gateways(w, &by_selector, r->before ? r->after : NULL);
    }
    related_add(&found, w->index, RELATED_HOST, STR("*"));
    related_add(&unnamed, w->index, RELATED_HOST, STR(UNNAMED_HOST));
    for (size_t i = 0; i < unnamed.list.count; i++) {
        struct object *o = unnamed.list.items[i];
        const struct object *former = world_replaced(w, &o->meta);

        if (is_at_any(w, o, &by_selector) || (former && is_at_any(w, former, &by_selector)))
            object_list_add(&found.list, found.arena, o);
    }
    map_done(&by_selector);
    return restricting_of(&found);
}

static bool has_policies(const struct world *w)
{
    bool has = false;

    for (enum kind_id id = 0; id < KIND_COUNT && !has; id++) {
        const struct kind *k = kind_get(id);

        has = (id == KIND_AUTHORIZATION_POLICY || id == KIND_REQUEST_AUTHENTICATION ||
               id == KIND_RATE_LIMIT || (k && k->filter)) &&
              world_of_kind(w, id).count > 0;
    }
    return has;
}

static bool has_policy_with_hosts(struct world *w)
{
    struct related unnamed = {.arena = &w->scratch};
    size_t count = world_of_kind(w, KIND_AUTHORIZATION_POLICY).count;

    related_add(&unnamed, w->index, RELATED_HOST, STR(UNNAMED_HOST));
    for (size_t i = 0; i < unnamed.list.count; i++)
        count -= unnamed.list.items[i]->meta.kind->id == KIND_AUTHORIZATION_POLICY;
    return count > 0;
}

void site_coverage_check(struct world *w, const struct derivation *before, struct findings *f)
{
    const size_t steps = w->steps, omitted = w->omitted_searches, unsafe = f->unsafe;
    struct review x = {.w = w, .f = f, .before = before};
    bool names_hosts;

    if (!has_policies(w))
        return;
    w->steps = 0; /* the search for warnings must not use up those of this check */
    names_hosts = has_policy_with_hosts(w);
    x.route = entrances_list_moved(w, before, names_hosts);
    if (x.route)
        x.general = find_general(w, x.route);
    for (; x.route && w->omitted_searches == omitted; x.route = x.route->next) {
        if (x.route->before)
            check_route(&x);
        if (names_hosts)
            check_new_hosts(&x);
    }
    /* A route of the same change may have been reported for the same reason. */
    for (size_t i = 0; names_hosts && i < w->touched->count && f->unsafe == unsafe; i++) {
        const struct object *o = w->touched->items[i];

        if (validate_index_find(w->index, &o->meta))
            check_new_policy(&x, o);
    }
    if (w->omitted_searches > omitted)
        UNSAFE((&(struct check){&w->touched->items[0]->meta, f}), FIND_LIMIT, NULL,
               "too many comparisons are needed to check that the routes keep their policies")
            ->hint = STR("apply fewer documents at once, or give them fewer hosts and ports");
    w->steps = steps;
}
