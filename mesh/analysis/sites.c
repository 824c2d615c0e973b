#include "mesh/analysis/sites.h"

#include "mesh/analysis/parts.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

#define FORGEABLE                                                                                  \
    "with numTrustedProxies alone, a client that reaches the gateway directly can claim any "      \
    "address in x-forwarded-for"
#define LIST_PROXIES                                                                               \
    "list the addresses of the proxies in defaultConfig.gatewayTopology.trustedProxies of the "    \
    "MeshConfig"

struct search {
    struct world *w;
    const struct object *gateway;
    struct arena *a;
    const struct site_gap *gaps;
};

static void push_gap(struct search *x, enum site_gap_kind kind, struct str text)
{
    struct site_gap *gap = ARENA_NEW(x->a, struct site_gap);

    *gap = (struct site_gap){kind, text, x->gaps};
    x->gaps = gap;
}

/* `text` continues a sentence about the flag. */
static void add_gap(struct search *x, enum site_gap_kind kind, const char *flag, struct str text)
{
    const struct str site = labels_get(&x->gateway->meta.labels, STR(SITE_LABEL));

    push_gap(x, kind,
             arena_printf(x->a, "--%s of the site %.*s %.*s", flag, STR_ARG(site), STR_ARG(text)));
}

static const struct mesh_config *mesh_config_of(struct world *w)
{
    const struct object *o =
        world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));

    return o ? o->spec : NULL;
}

static bool trusts_any_peer(struct world *w)
{
    const struct mesh_config *m = mesh_config_of(w);

    return mesh_config_trusts_proxies(m) && m->proxy->topology->trusted_blocks_count == 0;
}

/* Return the spec of the site's document of that kind, or NULL. */
static const void *spec_of(const struct search *x, enum kind_id kind)
{
    const struct object *o = world_find(x->w, kind, x->gateway->meta.ns, x->gateway->meta.name);

    return o ? o->spec : NULL;
}

/* ---- policies ---- */

static void find_other_gateways(struct search *x, const char *flag)
{
    const struct virtual_service *vs = spec_of(x, KIND_VIRTUAL_SERVICE);
    const struct object_meta *m = &x->gateway->meta;

    for (size_t i = 0; vs && i < vs->gateways_count; i++) {
        const struct str ref = model_gateway_ref(x->a, vs->gateways[i], m->ns);

        if (!str_eq(vs->gateways[i], STR("mesh")) &&
            !str_eq(ref, model_gateway_ref(x->a, m->name, m->ns)))
            add_gap(x, GAP_EXCEPTION, flag,
                    arena_printf(x->a,
                                 "is not meant for Gateway %.*s, to which its routes are bound "
                                 "too; restrict that separately",
                                 STR_ARG(ref)));
    }
}

static void find_exceptions(struct search *x, const char *flag, const struct object *policy,
                            const struct authz_operation *o)
{
    const struct {
        const char *verb;
        const struct str *values;
        size_t count;
    } rows[] = {
        {"covers only", o->paths, o->paths_count},
        {"covers only", o->methods, o->methods_count},
        {"does not cover", o->not_paths, o->not_paths_count},
        {"does not cover", o->not_methods, o->not_methods_count},
        {"does not cover", o->not_hosts, o->not_hosts_count},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (rows[i].count > 0)
            add_gap(x, GAP_EXCEPTION, flag,
                    arena_printf(x->a, "%s %.*s%s; see %.*s", rows[i].verb,
                                 STR_ARG(rows[i].values[0]), rows[i].count > 1 ? " and others" : "",
                                 STR_ARG(object_label(x->a, &policy->meta))));
    }
}

/* Say why the policy is not enforced at all gateways of the site, or return NULL. */
static const char *find_flaw(struct search *x, const struct object *policy)
{
    const struct authorization_policy *p = policy->spec;
    const struct gateway *g = x->gateway->spec;
    struct selection s;

    if (p->rules_count == 0 && p->action != AUTHZ_ALLOW)
        return "has no rule";
    if (p->action == AUTHZ_AUDIT || authorization_is_dry_run(policy))
        return "only logs";
    if (gateway_is_scoped(x->gateway) && labels_match(&g->selector, &p->target.selector.labels))
        return NULL;
    s = workloads_select(x->w,
                         (struct workload_query){.roles = ROLE_OF_GATEWAY, .labels = &g->selector});
    for (const struct known_workload *k; (k = selection_next(&s));) {
        if (gateway_reaches(x->gateway, k->ns) &&
            (!labels_match(&k->labels, &p->target.selector.labels) ||
             !(str_eq(k->ns, policy->meta.ns) || str_eq(x->w->root_namespace, policy->meta.ns))))
            return arena_printf(x->a, "does not select the gateway %.*s/%.*s", STR_ARG(k->ns),
                                STR_ARG(k->name))
                .p;
    }
    return NULL;
}

static void search_policy(struct search *x, enum site_restriction which,
                          const struct object *policy)
{
    const struct authorization_policy *p = policy->spec;
    const char *flag = site_restriction_names[which], *flaw = find_flaw(x, policy);

    if (flaw)
        add_gap(x, GAP_OPEN, flag,
                arena_printf(x->a, "is not enforced, because %.*s %s; correct it with weft edit",
                             STR_ARG(object_label(x->a, &policy->meta)), flaw));
    find_other_gateways(x, flag);
    if (p->rules_count > 0 && p->rules[0].to_count > 0)
        find_exceptions(x, flag, policy, &p->rules[0].to[0].operation);
    if (which == SITE_ALLOW && trusts_any_peer(x->w))
        add_gap(x, GAP_FORGEABLE, flag, STR("can be bypassed: " FORGEABLE "; " LIST_PROXIES));
}

/* ---- the operator's own policies ---- */

struct mention {
    struct str host;
    bool is_found;
};

static void note_mention(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct mention *m = arg;

    (void)at;
    m->is_found |= a == ATTRIBUTE_REQUEST_HOST && match_host_covers(url_host_of(value), m->host);
}

/* Return the first host of the server that the policy names, or else that it does not name. */
static struct str find_host(const struct authorization_policy *p, const struct gateway_server *s,
                            bool is_named)
{
    for (size_t i = 0; i < s->hosts_count; i++) {
        struct mention m = {site_bare_host(s->hosts[i]), false};

        authorization_each_value(p, note_mention, &m);
        if (m.is_found == is_named)
            return m.host;
    }
    return STR_NONE;
}

/* Does the policy select a gateway, but none of this site? */
static bool is_for_other_gateways(struct search *x, const struct object *policy)
{
    const struct gateway *g = x->gateway->spec;
    struct workload_query q = selectors_query(x->w, policy);
    struct selection s;
    size_t count = 0;

    q.roles = ROLE_OF_GATEWAY;
    s = workloads_select(x->w, q);
    for (const struct known_workload *k; (k = selection_next(&s)); count++) {
        if (gateway_reaches(x->gateway, k->ns) && labels_match(&k->labels, &g->selector))
            return false;
    }
    return count > 0;
}

static void search_other_policies(struct search *x)
{
    const struct gateway_server *s = ((const struct gateway *)x->gateway->spec)->servers;
    const struct object_list all = related_policies(x->w, x->gateway->spec, false);

    for (size_t i = all.count; i > 0; i--) {
        const struct object *o = all.items[i - 1];
        const struct authorization_policy *p = o->spec;
        struct str named, missed;

        if (o->meta.kind->id != KIND_AUTHORIZATION_POLICY ||
            labels_get(&o->meta.labels, STR(SITE_LABEL)).n || p->action == AUTHZ_ALLOW ||
            p->action == AUTHZ_AUDIT ||
            !(str_eq(o->meta.ns, x->gateway->meta.ns) || str_eq(o->meta.ns, x->w->root_namespace)))
            continue;
        named = find_host(p, s, true);
        missed = named.n ? find_host(p, s, false) : STR_NONE;
        if (named.n && is_for_other_gateways(x, o))
            push_gap(
                x, GAP_EXCEPTION,
                arena_printf(
                    x->a,
                    "%.*s names %.*s, but selects no gateway of that site; correct its selector",
                    STR_ARG(object_label(x->a, &o->meta)), STR_ARG(named)));
        else if (missed.n)
            push_gap(x, GAP_EXCEPTION,
                     arena_printf(
                         x->a,
                         "%.*s names %.*s, but not %.*s of the same site; add that to its hosts",
                         STR_ARG(object_label(x->a, &o->meta)), STR_ARG(named), STR_ARG(missed)));
    }
}

/* ---- limits, which belong to single rules ---- */

static bool limits_rule(const struct rate_limit *r, struct str name)
{
    for (size_t i = 0; i < r->limits_count; i++) {
        if (r->limits[i].route.n == 0 || str_eq(r->limits[i].route, name))
            return true;
    }
    return false;
}

static void search_rules(struct search *x)
{
    const struct virtual_service *vs = spec_of(x, KIND_VIRTUAL_SERVICE);
    const struct rate_limit *rate = spec_of(x, KIND_RATE_LIMIT);

    for (size_t i = 0; vs && i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];
        const struct str text = arena_printf(
            x->a,
            "does not cover rule %zu of its VirtualService; repeat weft publish with that flag",
            i + 1);

        if (r->route_count && rate && !limits_rule(rate, r->name))
            add_gap(x, GAP_EXCEPTION, "rate-limit", text);
        if (r->route_count && !r->max_request_bytes &&
            vs->http[vs->http_count - 1].max_request_bytes)
            add_gap(x, GAP_EXCEPTION, "max-body", text);
    }
}

/* ---- all ---- */

static const struct site_gap *find_gaps(struct world *w, const struct object *gateway,
                                        struct arena *a)
{
    struct search x = {w, gateway, a, NULL};

    search_rules(&x);
    if (!w->touched) /* a change has site_coverage_check() */
        search_other_policies(&x);
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        const struct object *policy = world_find(w, KIND_AUTHORIZATION_POLICY, gateway->meta.ns,
                                                 site_policy_name(a, gateway->meta.name, i));

        if (policy)
            search_policy(&x, i, policy);
    }
    return x.gaps;
}

const struct site_gap *site_gaps(const struct validate_index *index,
                                 const struct validate_scope *scope, const struct object *gateway,
                                 struct arena *a)
{
    const struct site_gap *gaps;
    struct world w;

    world_init(&w, index, scope);
    gaps = find_gaps(&w, gateway, a);
    world_done(&w);
    return gaps;
}

/* Warn of each restriction that the change deletes. Returns whether it touches one. */
static bool check_touched_policies(struct world *w, const struct check *c)
{
    bool is_touched = false;

    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        const struct str name = site_policy_name(&w->scratch, c->m->name, i);

        if (!world_touched(w, KIND_AUTHORIZATION_POLICY, c->m->ns, name))
            continue;
        is_touched = true;
        if (!world_find(w, KIND_AUTHORIZATION_POLICY, c->m->ns, name))
            WARN_AS(c, FIND_WARNING, NULL, "the site %.*s is no longer restricted by %.*s",
                    STR_ARG(labels_get(&c->m->labels, STR(SITE_LABEL))), STR_ARG(name));
    }
    return is_touched;
}

static bool touches_routes(struct world *w, const struct object_meta *m)
{
    return world_touched(w, KIND_VIRTUAL_SERVICE, m->ns, m->name) ||
           world_touched(w, KIND_RATE_LIMIT, m->ns, m->name) ||
           world_touched(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));
}

/* An exception is reported when the site is changed, and is no finding of weft analyze. */
void sites_check(struct world *w, const struct check *c, const struct object *o)
{
    if (!site_is_gateway(o) || (w->wants_breaks_only && !world_is_bystander(w, c)))
        return;
    if (w->touched && !check_touched_policies(w, c) && w->wants_breaks_only &&
        !touches_routes(w, c->m))
        return;
    for (const struct site_gap *gap = find_gaps(w, o, &w->scratch); gap; gap = gap->next) {
        if (gap->kind == GAP_OPEN || (gap->kind == GAP_EXCEPTION && w->touched))
            WARN_AS(c, FIND_WARNING, NULL, "%.*s", STR_ARG(gap->text));
    }
}

static bool reads_client_address(const struct authz_rule *r)
{
    bool does = false;

    for (size_t i = 0; i < r->from_count; i++)
        does |= r->from[i].source.remote_ip_blocks_count +
                    r->from[i].source.not_remote_ip_blocks_count >
                0;
    for (size_t i = 0; i < r->when_count; i++)
        does |= str_eq(r->when[i].key, STR("remote.ip"));
    return does;
}

void sites_check_addresses(struct world *w, const struct check *c, const struct object *policy)
{
    const struct authorization_policy *p = policy->spec;
    struct workload_query q = selectors_query(w, policy);
    size_t i = 0;

    while (i < p->rules_count && !reads_client_address(&p->rules[i]))
        i++;
    q.roles = ROLE_OF_GATEWAY;
    if (i < p->rules_count && trusts_any_peer(w) && workloads_first(w, q))
        WARN_AS(c, FIND_WARNING, p->rules[i].node, FORGEABLE)->hint = STR(LIST_PROXIES);
}
