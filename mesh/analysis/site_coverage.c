/* Does a change of a site's Gateway let requests avoid a policy that has applied to the site?
 *
 * A request enters a site by a gateway, a port and a host name. A policy that applied to some
 * entrance before the change must apply to each gateway, port and host that the change adds, or
 * the change is refused. The same change may edit the policy to that end, or delete it. The site's
 * own restrictions are left out, because they follow its Gateway (sites.c). */
#include "mesh/analysis/parts.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/selectors.h"
#include "mesh/document/encode.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/site.h"
#include "mesh/schema/namespace_list.h"

struct site_change {
    struct world *w;
    const struct check *c;
    const struct object *before, *after; /* the Gateway */
    const struct gateway *was, *is;      /* their specs */
    struct str site;
    bool trusts_proxies;
    struct object_list policies; /* that may concern the site */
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
    return (struct known_workload){.ns = gateway->meta.ns,
                                   .labels = ((const struct gateway *)gateway->spec)->selector};
}

static bool selects(const struct world *w, const struct object *policy,
                    const struct known_workload *k)
{
    const struct policy_target *t = catalog_policy_target(policy);

    return !policy_target_at(t, 0) && labels_match(&k->labels, &t->selector.labels) &&
           (str_eq(policy->meta.ns, k->ns) || str_eq(policy->meta.ns, w->root_namespace));
}

static bool selects_any(struct world *w, const struct object *policy, const struct object *gateway)
{
    struct selection all = gateways_of(w, gateway);
    const struct known_workload awaited = awaited_by(gateway), *k = selection_next(&all);

    if (!k)
        return selects(w, policy, &awaited);
    while (k && !selects(w, policy, k))
        k = selection_next(&all);
    return k != NULL;
}

static bool is_enforced(const struct object *o)
{
    return o->meta.kind->id != KIND_AUTHORIZATION_POLICY || selectors_is_access_policy(o);
}

static bool is_allow(const struct object *o)
{
    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY &&
           ((const struct authorization_policy *)o->spec)->action == AUTHZ_ALLOW;
}

static bool has_same_rules(struct arena *a, const struct object *policy, const struct object *copy)
{
    const struct node *spec = encode_spec(policy, a), *other = encode_spec(copy, a);

    for (const struct node *n = spec->first; n; n = n->next) {
        const struct node *twin = node_get(other, n->key);

        if (!str_eq(n->key, STR("selector")) && !(twin && node_eq(n, twin)))
            return false;
    }
    return spec->count - !!node_get(spec, STR("selector")) ==
           other->count - !!node_get(other, STR("selector"));
}

/* Does the policy apply at this gateway, or a copy of it? Under any ALLOW policy, a gateway admits
 * only what is written. */
static bool is_covered(const struct site_change *x, const struct object *policy,
                       const struct known_workload *k)
{
    for (size_t i = 0; i < x->policies.count; i++) {
        const struct object *o = x->policies.items[i];

        if (o->meta.kind == policy->meta.kind && is_enforced(o) && selects(x->w, o, k) &&
            (o == policy || (is_allow(o) && is_allow(policy)) ||
             has_same_rules(&x->w->scratch, policy, o)))
            return true;
    }
    return false;
}

static bool is_new_gateway(const struct site_change *x, const struct known_workload *k)
{
    return !(gateway_reaches(x->before, k->ns) && labels_match(&k->labels, &x->was->selector));
}

/* Name a gateway that is new to the site and that the policy does not cover, or return an empty
 * text. */
static struct str find_new_gateway(const struct site_change *x, const struct object *policy)
{
    const struct known_workload awaited = awaited_by(x->after);
    struct selection all = gateways_of(x->w, x->after);
    const struct known_workload *k = selection_next(&all);

    if (!k && is_new_gateway(x, &awaited) && !is_covered(x, policy, &awaited))
        return STR("that is yet to join");
    for (; k; k = selection_next(&all)) {
        if (is_new_gateway(x, k) && !is_covered(x, policy, k))
            return arena_printf(&x->w->scratch, "%.*s/%.*s", STR_ARG(k->ns), STR_ARG(k->name));
    }
    return STR_NONE;
}

/* ---- hosts and ports ---- */

static const struct gateway_server *end_of(const struct gateway *g)
{
    return g->servers + g->servers_count;
}

/* What the rules of a policy say of one host and port. */
struct mention {
    struct str host, port;
    bool has_hosts, names_host; /* in `hosts` */
    bool has_names, names_name; /* as a server name */
    bool has_ports, names_port;
};

static void note_value(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct mention *m = arg;

    (void)at;
    if (a == ATTRIBUTE_REQUEST_HOST) {
        m->has_hosts = true;
        m->names_host |= match_host_covers(url_host_of(value), m->host);
    } else if (a == ATTRIBUTE_REQUESTED_SERVER_NAME) {
        m->has_names = true;
        m->names_name |= match_host_covers(value, m->host);
    } else if (a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT) {
        m->has_ports = true;
        m->names_port |= str_eq(value, m->port);
    }
}

/* Only DENY and CUSTOM leave alone what they do not name. */
static struct mention mention_of(const struct site_change *x, const struct object *policy,
                                 struct str host, uint32_t port)
{
    const struct authorization_policy *p = policy->spec;
    struct mention m = {.host = site_bare_host(host),
                        .port = arena_printf(&x->w->scratch, "%u", port)};

    if (policy->meta.kind->id == KIND_AUTHORIZATION_POLICY && p->action != AUTHZ_ALLOW)
        authorization_each_value(p, note_value, &m);
    return m;
}

/* Return a host of the site before the change that the policy is about, or an empty text. */
static struct str find_covered_host(const struct site_change *x, const struct object *policy)
{
    for (const struct gateway_server *s = x->was->servers; s < end_of(x->was); s++) {
        for (size_t i = 0; i < s->hosts_count; i++) {
            const struct mention m = mention_of(x, policy, s->hosts[i], s->port.number);

            if (m.names_host || m.names_name ||
                (!m.has_hosts && !m.has_names && (m.names_port || !m.has_ports)))
                return m.host;
        }
    }
    return STR_NONE;
}

static bool had_host(const struct site_change *x, struct str host)
{
    for (const struct gateway_server *s = x->was->servers; s < end_of(x->was); s++) {
        for (size_t i = 0; i < s->hosts_count; i++) {
            if (str_eq_nocase(site_bare_host(s->hosts[i]), host))
                return true;
        }
    }
    return false;
}

/* Return what the policy says of a new host that it misses. Without one, `host` is empty. */
static struct mention find_new_host(const struct site_change *x, const struct object *policy)
{
    for (const struct gateway_server *s = x->is->servers; s < end_of(x->is); s++) {
        for (size_t i = 0; i < s->hosts_count; i++) {
            const struct mention m = mention_of(x, policy, s->hosts[i], s->port.number);

            if (((m.has_hosts && !m.names_host) || (m.has_names && !m.names_name)) &&
                !had_host(x, m.host))
                return m;
        }
    }
    return (struct mention){0};
}

static bool had_port(const struct site_change *x, uint32_t port)
{
    for (const struct gateway_server *s = x->was->servers; s < end_of(x->was); s++) {
        if (s->port.number == port && site_server_routes(s, x->trusts_proxies))
            return true;
    }
    return false;
}

static uint32_t find_new_port(const struct site_change *x, const struct object *policy)
{
    for (const struct gateway_server *s = x->is->servers; s < end_of(x->is); s++) {
        const struct mention m = mention_of(x, policy, STR_NONE, s->port.number);

        if (m.has_ports && !m.names_port && site_server_routes(s, x->trusts_proxies) &&
            !had_port(x, s->port.number))
            return s->port.number;
    }
    return 0;
}

/* ---- policies ---- */

static bool is_sites_own(const struct site_change *x, const struct object *policy)
{
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        if (str_eq(policy->meta.name, site_policy_name(&x->w->scratch, x->after->meta.name, i)))
            return true;
    }
    return false;
}

/* An editor is not told of the policies of other teams. */
static bool is_candidate(const struct site_change *x, const struct object *o)
{
    const struct world *w = x->w;

    return (str_eq(o->meta.ns, w->root_namespace) || !w->scope ||
            namespace_list_allows(w->scope->own_namespaces, o->meta.ns)) &&
           is_enforced(o) && !(o->meta.kind->id == KIND_AUTHORIZATION_POLICY && is_sites_own(x, o));
}

/* Return the policy as it was before the change, or NULL if it is new. */
static const struct object *former_version(struct world *w, const struct object *o)
{
    return world_touched(w, o->meta.kind->id, o->meta.ns, o->meta.name)
               ? world_replaced(w, &o->meta)
               : o;
}

/* A policy that names a host may also be one of the backend, which every gateway and port reach. */
static void compare_coverage(const struct site_change *x, const struct object *policy)
{
    const struct object *former = former_version(x->w, policy);
    const struct str covered = former ? find_covered_host(x, former) : STR_NONE;
    struct str label, gateway;
    struct mention added;
    uint32_t port;

    if (covered.n == 0)
        return;
    label = object_label(&x->w->scratch, &policy->meta);
    added = find_new_host(x, policy);
    if (added.host.n) {
        const bool is_by_host = added.has_hosts && !added.names_host,
                   is_by_name = added.has_names && !added.names_name;

        UNSAFE(x->c, is_by_host ? FIND_HOST_AVOIDS_POLICY : FIND_SITE_LEAVES_POLICY, NULL,
               "%.*s restricts %.*s, and would not cover %.*s", STR_ARG(label), STR_ARG(covered),
               STR_ARG(added.host))
            ->hint = arena_printf(
            x->c->f->arena, "first add that to its %s%s%s", is_by_host ? "hosts" : "",
            is_by_host && is_by_name ? " and " : "", is_by_name ? "connection.sni" : "");
    }
    if (!selects_any(x->w, former, x->before))
        return;
    port = find_new_port(x, policy);
    if (port)
        UNSAFE(x->c, FIND_SITE_LEAVES_POLICY, NULL,
               "%.*s restricts %.*s, but not at its new port %u", STR_ARG(label), STR_ARG(x->site),
               port)
            ->hint = STR("first add that to its ports");
    gateway = find_new_gateway(x, policy);
    if (gateway.n)
        UNSAFE(x->c, FIND_SITE_LEAVES_POLICY, NULL,
               "%.*s has applied to %.*s, but does not select its new gateway %.*s", STR_ARG(label),
               STR_ARG(x->site), STR_ARG(gateway))
            ->hint = STR("first apply a copy that selects that gateway");
}

/* Can the change have added a gateway, a port or a host? */
static bool is_edited(const struct site_change *x)
{
    struct arena *a = &x->w->scratch;

    return !str_eq(x->before->meta.ns, x->after->meta.ns) ||
           gateway_is_scoped(x->before) != gateway_is_scoped(x->after) ||
           !node_eq(encode_spec(x->before, a), encode_spec(x->after, a));
}

void site_coverage_check(struct world *w, const struct check *c, const struct object *o)
{
    struct site_change x = {w, c, .after = o, .site = labels_get(&o->meta.labels, STR(SITE_LABEL))};
    const struct object *mesh;

    /* A site that moves to another namespace gets a new Gateway. */
    x.before = x.site.n ? world_former_site(w, x.site) : NULL;
    if (!x.before || !is_edited(&x))
        return;
    x.was = x.before->spec;
    x.is = o->spec;
    mesh = world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));
    x.trusts_proxies = mesh_config_trusts_proxies(mesh ? mesh->spec : NULL);
    x.policies = related_policies(w, x.was, true);
    for (size_t i = 0; i < x.policies.count; i++) {
        if (is_candidate(&x, x.policies.items[i]))
            compare_coverage(&x, x.policies.items[i]);
    }
}
