#include "mesh/analysis/sites.h"

#include "mesh/analysis/parts.h"
#include "mesh/base/mem.h"
#include "mesh/document/encode.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

struct search {
    struct world *w;
    const struct object *gateway;
    struct arena *a;
    struct site_gap *gaps;
};

static void push_gap(struct search *x, enum site_gap_kind kind, struct str text)
{
    struct site_gap *gap = ARENA_NEW(x->a, struct site_gap);

    *gap = (struct site_gap){kind, text, NULL, x->gaps};
    x->gaps = gap;
}

/* `text` continues a sentence about the flag. */
static void add_gap(struct search *x, enum site_gap_kind kind, const char *flag, struct str text)
{
    const struct str site = labels_get(&x->gateway->meta.labels, STR(SITE_LABEL));

    push_gap(x, kind,
             arena_printf(x->a, "--%s of the site %.*s %.*s", flag, STR_ARG(site), STR_ARG(text)));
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
            add_gap(x, GAP_OPEN, flag,
                    arena_printf(x->a,
                                 "is not meant for Gateway %.*s, to which its routes are bound "
                                 "too; give that a VirtualService of its own",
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
                arena_printf(x->a, "is not enforced, because %.*s %s; correct or delete that",
                             STR_ARG(object_label(x->a, &policy->meta)), flaw));
    find_other_gateways(x, flag);
    if (p->rules_count > 0 && p->rules[0].to_count > 0)
        find_exceptions(x, flag, policy, &p->rules[0].to[0].operation);
}

/* ---- backends ---- */

static void add_backend(struct search *x, const struct open_backend *b)
{
    push_gap(x, GAP_OPEN,
             arena_printf(x->a, "whoever reaches %.*s bypasses the restrictions of %.*s; %.*s",
                          STR_ARG(gateway_backends_place(x->w, b)),
                          STR_ARG(labels_get(&x->gateway->meta.labels, STR(SITE_LABEL))),
                          STR_ARG(gateway_backends_remedy(x->w, b))));
    x->gaps->backend = b;
}

static void search_backends(struct search *x)
{
    const struct virtual_service *vs = spec_of(x, KIND_VIRTUAL_SERVICE);
    struct map seen = {0};

    for (size_t i = 0; vs && i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++) {
            const struct destination *d = &vs->http[i].route[k].destination;
            const struct backend_query q = {d->host, x->gateway->meta.ns, d->port.number, false};
            const struct open_backend *b;

            if (map_put(&seen, arena_printf(x->a, "%.*s:%u", STR_ARG(q.host), q.port), x))
                continue;
            b = str_ends(q.host, STR(SITE_BACKEND_DOMAIN))
                    ? gateway_backends_find_local(x->w, &q, x->gateway)
                    : gateway_backends_find_open(x->w, &q);
            for (; b; b = b->next)
                add_backend(x, b);
        }
    }
    map_done(&seen);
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

/* Does a value that refuses name the host, or with `is_any` a value that exempts it too? */
static bool names_host(const struct object *policy, struct str host, bool is_any)
{
    struct mention m = {site_bare_host(host), false};

    if (is_any)
        authorization_each_value(policy->spec, note_mention, &m);
    else
        authorization_each_value_that(&policy->meta, policy->spec, true, note_mention, &m);
    return m.is_found;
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

static bool is_own_refusal(const struct search *x, const struct object *o)
{
    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY &&
           !labels_get(&o->meta.labels, STR(SITE_LABEL)).n &&
           authorization_refuses_by(&o->meta, o->spec, false) &&
           (str_eq(o->meta.ns, x->gateway->meta.ns) || str_eq(o->meta.ns, x->w->root_namespace));
}

/* The policies that name a host. */
struct namers {
    const struct object *refusing;  /* at the site's gateway */
    const struct object *elsewhere; /* it refuses at other gateways */
    bool is_decided;                /* one at the site's gateway refuses or exempts it */
};

static struct namers find_namers(struct search *x, const struct object_list *all, struct str host)
{
    struct namers n = {0};

    for (size_t i = 0; i < all->count; i++) {
        const struct object *o = all->items[i];

        if (!is_own_refusal(x, o) || !names_host(o, host, true))
            continue;
        if (is_for_other_gateways(x, o)) {
            n.elsewhere = names_host(o, host, false) ? o : n.elsewhere;
        } else {
            n.refusing = names_host(o, host, false) ? o : n.refusing;
            n.is_decided = true;
        }
    }
    return n;
}

/* A policy for other gateways is meant for them if another Gateway has the host. */
static bool is_served_elsewhere(struct search *x, struct str host)
{
    static const struct {
        uint32_t port;
        enum server_family family;
    } places[] = {{443, SERVER_TLS}, {80, SERVER_HTTP}};

    for (size_t i = 0; i < 2 * COUNT(places); i++) {
        struct multimap_list list = index_servers(
            x->w->index, places[i / 2].port, places[i / 2].family, i % 2 ? STR("*") : host, x->a);

        for (const struct object *o; (o = pop_last(&list));) {
            if (!world_is_same(&(struct check){.m = &x->gateway->meta}, o))
                return true;
        }
    }
    return false;
}

/* All hosts of a site lead to the same backends, except those that it redirects. */
static void search_other_policies(struct search *x)
{
    const struct gateway_server *s = ((const struct gateway *)x->gateway->spec)->servers;
    const struct virtual_service *vs = spec_of(x, KIND_VIRTUAL_SERVICE);
    const struct object_list all = related_policies(x->w, x->gateway->spec);
    const struct object *refusing = NULL;
    struct str named = STR_NONE, missed = STR_NONE;

    if (all.count == 0 || !world_may_search(x->w, 16 * all.count * s->hosts_count))
        return;
    for (size_t i = 0; i < s->hosts_count; i++) {
        const struct str host = site_bare_host(s->hosts[i]);
        const struct namers n = find_namers(x, &all, host);

        if (vs && site_is_redirected(vs, host))
            continue;
        if (!n.is_decided && n.elsewhere && !is_served_elsewhere(x, host)) {
            push_gap(x, GAP_OPEN,
                     arena_printf(x->a,
                                  "%.*s names %.*s, but selects no gateway of that site; correct "
                                  "its selector",
                                  STR_ARG(object_label(x->a, &n.elsewhere->meta)), STR_ARG(host)));
            return;
        }
        if (n.refusing && !refusing) {
            refusing = n.refusing;
            named = host;
        }
        missed = n.is_decided || missed.n ? missed : host;
    }
    if (refusing && missed.n)
        push_gap(x, GAP_OPEN,
                 arena_printf(x->a,
                              "%.*s names %.*s, but not %.*s of the same site; add that to its "
                              "hosts, or to notHosts to leave it open",
                              STR_ARG(object_label(x->a, &refusing->meta)), STR_ARG(named),
                              STR_ARG(missed)));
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

static void add_rule_gap(struct search *x, const char *flag, size_t index, const char *member)
{
    add_gap(x, GAP_OPEN, flag,
            arena_printf(x->a,
                         "does not cover rule %zu of its VirtualService; give that the %s of the "
                         "last rule, or if it is stored, repeat weft publish with that flag",
                         index + 1, member));
}

static void search_rules(struct search *x)
{
    const struct virtual_service *vs = spec_of(x, KIND_VIRTUAL_SERVICE);
    const struct rate_limit *rate = spec_of(x, KIND_RATE_LIMIT);

    for (size_t i = 0; vs && i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        if (r->route_count && rate && !limits_rule(rate, r->name))
            add_rule_gap(x, "rate-limit", i, "name");
        if (r->route_count && !r->max_request_bytes &&
            vs->http[vs->http_count - 1].max_request_bytes)
            add_rule_gap(x, "max-body", i, "maxRequestBytes");
    }
}

/* ---- all ---- */

static bool has_binding_routes(struct world *w, const struct object *gateway)
{
    return world_routes_are_binding(
        w, world_find(w, KIND_VIRTUAL_SERVICE, gateway->meta.ns, gateway->meta.name));
}

/* Search the documents of the site itself. */
static struct search search_site(struct world *w, const struct object *gateway)
{
    struct search x = {w, gateway, &w->scratch, NULL};
    bool is_restricted = false;

    search_rules(&x);
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        const struct object *policy = world_find(w, KIND_AUTHORIZATION_POLICY, gateway->meta.ns,
                                                 site_policy_name(x.a, gateway->meta.name, i));

        if (policy)
            search_policy(&x, i, policy);
        is_restricted |= policy != NULL;
    }
    if (is_restricted && has_binding_routes(w, gateway))
        search_backends(&x);
    return x;
}

struct world *site_survey_new(const struct validate_index *index,
                              const struct validate_scope *scope)
{
    struct world *w = MEM_NEW(struct world);

    world_init(w, index, scope);
    return w;
}

void site_survey_free(struct world *w)
{
    world_done(w);
    mem_free(w);
}

const struct site_gap *site_gaps(struct world *w, const struct object *gateway)
{
    struct search x = search_site(w, gateway);

    search_other_policies(&x);
    return x.gaps;
}

void sites_check_open(struct world *w, const struct check *c, const struct object *gateway)
{
    const struct site_gap *gap = site_is_gateway(gateway) ? search_site(w, gateway).gaps : NULL;

    for (; gap; gap = gap->next) {
        if (gap->kind == GAP_OPEN)
            UNSAFE(c, FIND_WARNING, NULL, "%.*s", STR_ARG(gap->text));
    }
}

void sites_check_policies(struct world *w, const struct check *c, const struct object *gateway)
{
    struct search x = {w, gateway, &w->scratch, NULL};

    if (site_is_gateway(gateway))
        search_other_policies(&x);
    if (x.gaps)
        UNSAFE(c, FIND_HOST_AVOIDS_POLICY, NULL, "%.*s", STR_ARG(x.gaps->text));
}

/* ---- changes ---- */

/* Warn of each restriction that the change deletes. */
static void warn_of_deleted(struct world *w, const struct check *c)
{
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        const struct str name = site_policy_name(&w->scratch, c->m->name, i);

        if (world_touched(w, KIND_AUTHORIZATION_POLICY, c->m->ns, name) &&
            !world_find(w, KIND_AUTHORIZATION_POLICY, c->m->ns, name))
            WARN_AS(c, FIND_WARNING, NULL, "the site %.*s is no longer restricted by %.*s",
                    STR_ARG(labels_get(&c->m->labels, STR(SITE_LABEL))), STR_ARG(name));
    }
}

static bool is_edited(struct world *w, enum kind_id kind, struct str ns, struct str name)
{
    const struct object *sent = world_touched(w, kind, ns, name),
                        *old = sent ? world_replaced(w, &sent->meta) : NULL;

    if (!sent)
        return false;
    if (!old || !world_find(w, kind, ns, name))
        return true;
    return !node_eq(encode_spec(old, &w->scratch), encode_spec(sent, &w->scratch)) ||
           (kind == KIND_AUTHORIZATION_POLICY &&
            authorization_is_dry_run(old) != authorization_is_dry_run(sent));
}

/* A change that repeats the stored documents of a site is not held up by a gap that it has had. */
static bool answers_for(struct world *w, const struct object_meta *m, const struct site_gap *gap)
{
    const struct object *allowing = gap->backend ? gap->backend->allowed_by : NULL;
    bool does = is_edited(w, KIND_GATEWAY, m->ns, m->name) ||
                is_edited(w, KIND_VIRTUAL_SERVICE, m->ns, m->name) ||
                is_edited(w, KIND_RATE_LIMIT, m->ns, m->name);

    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++)
        does |= is_edited(w, KIND_AUTHORIZATION_POLICY, m->ns,
                          site_policy_name(&w->scratch, m->name, i));
    return does || (allowing && world_touched(w, KIND_PEER_AUTHENTICATION, allowing->meta.ns,
                                              allowing->meta.name));
}

/* An exception is reported when the site is changed, and is no finding of weft analyze. */
void sites_check(struct world *w, const struct check *c, const struct object *o)
{
    if (!w->touched)
        sites_check_open(w, c, o);
    if (!w->touched || !site_is_gateway(o) || (w->wants_breaks_only && !world_is_bystander(w, c)))
        return;
    warn_of_deleted(w, c);
    for (const struct site_gap *gap = search_site(w, o).gaps; gap; gap = gap->next) {
        /* The error is one of the change, which may not have the Gateway. */
        if (gap->kind == GAP_OPEN && answers_for(w, c->m, gap) &&
            !(w->scope && w->scope->restores == RESTORES_ALL))
            FAIL(c, NULL, FIND_REFERENCE, "%.*s", STR_ARG(gap->text))->object = STR_NONE;
        else
            WARN_AS(c, FIND_WARNING, NULL, "%.*s", STR_ARG(gap->text));
    }
}

/* ---- endpoints outside the mesh ---- */

bool sites_is_restricted(struct world *w, const struct object *g)
{
    for (enum site_restriction i = 0; g && site_is_gateway(g) && i < SITE_RESTRICTIONS; i++) {
        if (world_find(w, KIND_AUTHORIZATION_POLICY, g->meta.ns,
                       site_policy_name(&w->scratch, g->meta.name, i)))
            return true;
    }
    return false;
}

/* The ServiceEntry for an address is the site's own, and weft publish has asked for --force. */
static void add_outside(struct search *x, struct outside_backend **list)
{
    const struct virtual_service *vs = spec_of(x, KIND_VIRTUAL_SERVICE);
    struct map seen = {0};

    for (size_t i = 0; vs && i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++) {
            const struct backend_query q = {.host = vs->http[i].route[k].destination.host,
                                            .ns = x->gateway->meta.ns};
            struct outside_backend *b;

            if (map_put(&seen, q.host, x) || str_ends(q.host, STR(SITE_BACKEND_DOMAIN)) ||
                !gateway_backends_is_outside(x->w, &q))
                continue;
            b = ARENA_NEW(x->a, struct outside_backend);
            *b = (struct outside_backend){x->gateway, q, *list};
            *list = b;
        }
    }
    map_done(&seen);
}

struct outside_backend *sites_list_outside(struct world *w)
{
    struct multimap_list all = world_of_kind(w, KIND_GATEWAY);
    struct outside_backend *list = NULL;

    for (const struct object *o; (o = pop_last(&all));) {
        if (sites_is_restricted(w, o) &&
            !is_edited(w, KIND_VIRTUAL_SERVICE, o->meta.ns, o->meta.name) &&
            has_binding_routes(w, o))
            add_outside(&(struct search){w, o, &w->scratch, NULL}, &list);
    }
    return list;
}
