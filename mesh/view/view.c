/* Select what one agent may see of the mesh. Every name that is looked up is recorded
 * (change_set.h), and the view is made in pieces (view_update.h).
 */
#include "mesh/base/concat.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/selectors.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/borrowed_rules.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/lent_credential.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/telemetry.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/view/view_parts.h"

/* The comments say what the index and the key are. */
enum piece_kind {
    PIECE_OWN_SERVICE, /* its place among the host's */
    PIECE_GATEWAYS,    /* likewise */
    PIECE_GATEWAY,     /* likewise; NAMESPACE/NAME */
    PIECE_ROUTES,      /* has_sites; NAMESPACE/NAME of a VirtualService */
    PIECE_CALLED,      /* has_sites; the key of a service */
    PIECE_SUBSCRIPTION,
    PIECE_SELECTORS,
    PIECE_SITES,
};

void view_record_name(struct view_builder *x, enum view_name kind, struct str a, struct str b)
{
    view_names_add(&x->to.update->view->lists.names, kind, a, b);
}

static void want(struct view_builder *x, enum piece_kind kind, size_t index, struct str key)
{
    view_update_want(x->to.update, (struct view_piece_id){kind, (unsigned)index, key});
}

static void want_object(struct view_builder *x, enum piece_kind kind, size_t index,
                        const struct object *o)
{
    want(x, kind, index, CONCAT(&x->arena, o->meta.ns, STR("/"), o->meta.name));
}

/* The key is "NAMESPACE/FQDN". The service may not exist. */
static const struct service *find_service(struct view_builder *x, struct str key)
{
    struct str fqdn = key, ns;

    if (str_cut(&fqdn, '/', &ns))
        view_record_name(x, VIEW_HOST, model_fqdn(&x->arena, fqdn, ns, x->all->domain), STR_NONE);
    return map_get(&x->all->by_service, key);
}

static const struct object *find_object(struct view_builder *x, enum kind_id kind, struct str ns,
                                        struct str name)
{
    view_record_name(x, VIEW_OBJECT, ns, name);
    return catalog_object(x->all, kind, ns, name);
}

/* The key is "NAMESPACE/NAME". */
static const struct object *find_object_at(struct view_builder *x, enum kind_id kind,
                                           struct str key)
{
    struct str ns;

    return str_cut(&key, '/', &ns) ? find_object(x, kind, ns, key) : NULL;
}

/* Include the services with this host name. A rule's destinations are reachable even if callers do
 * not see them. */
static void want_host(struct view_builder *x, struct str host, struct str ns)
{
    struct str fqdn = model_fqdn(&x->arena, host, ns, x->all->domain);
    const struct service *s = map_get(&x->all->services_by_fqdn, fqdn);

    view_record_name(x, VIEW_HOST, fqdn, STR_NONE);
    for (; s; s = s->same_name) {
        const struct object *o =
            x->has_sites && view_sees(x, s) ? find_object(x, KIND_SERVICE, s->ns, s->name) : NULL;

        if (o)
            view_put_object(&x->to, o);
        if (!view_sees(x, s))
            continue;
        want(x, PIECE_CALLED, x->has_sites, s->key);
        view_put_service(&x->to, s);
    }
}

static void want_routes(struct view_builder *x, const struct object *o)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++)
            want_host(x, vs->http[i].route[k].destination.host, o->meta.ns);
        if (vs->http[i].mirror)
            want_host(x, vs->http[i].mirror->host, o->meta.ns);
        for (size_t k = 0; k < vs->http[i].mirrors_count; k++)
            want_host(x, vs->http[i].mirrors[k].destination.host, o->meta.ns);
    }
    for (size_t i = 0; i < vs->tcp_count; i++) {
        for (size_t k = 0; k < vs->tcp[i].route_count; k++)
            want_host(x, vs->tcp[i].route[k].destination.host, o->meta.ns);
    }
    for (size_t i = 0; i < vs->tls_count; i++) {
        for (size_t k = 0; k < vs->tls[i].route_count; k++)
            want_host(x, vs->tls[i].route[k].destination.host, o->meta.ns);
    }
}

/* Delegates come along with the rule that names them. */
static void want_delegate(struct view_builder *x, const struct object *root,
                          const struct http_delegate *d)
{
    const struct object *o =
        find_object(x, KIND_VIRTUAL_SERVICE, d->ns.n ? d->ns : root->meta.ns, d->name);

    if (!o)
        return;
    view_put_object(&x->to, o);
    want_routes(x, o);
}

/* Include a VirtualService, if there is one, and its destinations. */
static void put_routes(struct view_builder *x, const struct object *o)
{
    const struct virtual_service *vs = o ? o->spec : NULL;

    if (!o)
        return;
    view_put_object(&x->to, o);
    want_routes(x, o);
    for (size_t i = 0; i < vs->http_count; i++) {
        if (vs->http[i].delegate)
            want_delegate(x, o, vs->http[i].delegate);
    }
}

/* A Credential goes only to the hosts that present it. It is looked up in the workload's namespace.
 */
static void put_one_credential(struct view_builder *x, struct str ns, struct str name)
{
    const struct object *o = find_object(x, KIND_CREDENTIAL, ns, name);

    if (o)
        view_put_object(&x->to, o);
}

/* Include the Credential of a credentialName, if one is set, and that of its CA certificates. */
static void put_credential(struct view_builder *x, struct str ns, struct str name)
{
    if (!name.n)
        return;
    put_one_credential(x, ns, name);
    put_one_credential(x, ns, CONCAT(&x->arena, name, STR("-cacert")));
}

static void put_policy_credentials(struct view_builder *x, const struct traffic_policy *p,
                                   struct str ns)
{
    if (p && p->tls)
        put_credential(x, ns, p->tls->credential_name);
    for (size_t i = 0; p && i < p->port_level_count; i++) {
        if (p->port_level[i].tls)
            put_credential(x, ns, p->port_level[i].tls->credential_name);
    }
}

/* A workload selector applies only in the rule's own namespace. */
static bool selects(const struct object *o, const struct destination_rule *r,
                    const struct local_service *s)
{
    return str_eq(o->meta.ns, s->ns) &&
           entitlement_selects(s, o->meta.ns, &r->workload_selector->labels);
}

/* A rule's client credentials go to the workloads that it selects, or to gateways if it has no
 * selector. */
static void put_rule_credentials(struct view_builder *x, const struct object *o)
{
    const struct destination_rule *r = o->spec;

    for (size_t i = 0; i < x->v->service_count; i++) {
        const struct local_service *s = &x->v->services[i];

        if (r->workload_selector ? !selects(o, r, s)
                                 : !entitlement_selects_gateway(s, o->meta.ns, NULL))
            continue;
        put_policy_credentials(x, r->traffic_policy, s->ns);
        for (size_t k = 0; k < r->subsets_count; k++)
            put_policy_credentials(x, r->subsets[k].traffic_policy, s->ns);
    }
}

/* A rule whose selector has labels is only for services of its own namespace. */
static bool may_select(const struct view_builder *x, const struct object *o)
{
    const struct label_selector *selector =
        ((const struct destination_rule *)o->spec)->workload_selector;
    bool may = !selector || (selector->labels.count == 0 && view_is_own_namespace(x, o->meta.ns));

    for (size_t i = 0; !may && i < x->v->service_count; i++)
        may = str_eq(x->v->services[i].ns, o->meta.ns);
    return may;
}

/* Returns true if one of them avoids the mesh's mutual TLS. */
static bool put_destination_rules(struct view_builder *x, struct str fqdn)
{
    struct concerned c =
        catalog_rules_of(x->all, model_fqdn(&x->arena, fqdn, STR_NONE, x->all->domain));
    const struct object *o;
    bool has_own_tls = false;

    while ((o = catalog_next_rule(&c))) {
        if (o->meta.kind->id != KIND_DESTINATION_RULE || !view_is_exported(x, o) ||
            !may_select(x, o))
            continue;
        view_put_object(&x->to, o);
        if (!x->is_reserve)
            put_rule_credentials(x, o);
        has_own_tls |= view_avoids_mesh_tls(o->spec);
    }
    return has_own_tls;
}

/* The document tells the host whose rules the service takes. Returns as the above does. */
static bool put_borrowed_rules(struct view_builder *x, const struct service *s)
{
    const struct object *o = catalog_object(x->all, KIND_SERVICE, s->ns, s->name);
    struct str lender = borrowed_rules_lender(o);

    if (lender.n == 0)
        return false;
    lender = model_fqdn(&x->arena, lender, s->ns, x->all->domain);
    view_record_name(x, VIEW_HOST, lender, STR_NONE);
    view_put_object(&x->to, o);
    return put_destination_rules(x, lender);
}

/* Include the endpoints and rules of a service. This may add further services. */
static void put_called(struct view_builder *x, const struct service *s)
{
    const struct object *o;
    struct concerned c;
    bool has_own_tls;

    /* The host does not get one that is only listed, and would not be told of its end. */
    if (!s || service_is_only_listed(s))
        return;
    c = catalog_rules_of(x->all, model_fqdn(&x->arena, s->fqdn, s->ns, x->all->domain));
    view_put_endpoints(&x->to, s);
    has_own_tls = put_destination_rules(x, s->fqdn);
    has_own_tls |= put_borrowed_rules(x, s);
    view_put_refusals(x, s, has_own_tls);
    while ((o = catalog_next_rule(&c))) {
        if (o->meta.kind->id == KIND_VIRTUAL_SERVICE && view_is_exported(x, o) &&
            view_imports(x, o) && virtual_service_is_for_mesh(o->spec))
            put_routes(x, o);
    }
}

static void put_server_credentials(struct view_builder *x, const struct server_tls *t,
                                   struct str ns)
{
    struct credential_place p;

    put_credential(x, ns, t->ca_cert_credential_name);
    for (size_t i = 0; lent_credential_at(t, ns, i, &p); i++) {
        if (p.is_lent)
            put_one_credential(x, p.ns, p.name);
        else
            put_credential(x, p.ns, p.name);
        put_one_credential(x, p.ns, credential_challenge_name(&x->arena, p.name));
    }
}

static void put_credentials(struct view_builder *x, const struct gateway *g, struct str ns)
{
    for (size_t i = 0; i < g->servers_count; i++) {
        if (g->servers[i].tls)
            put_server_credentials(x, g->servers[i].tls, ns);
    }
}

/* Include every service that the gateway passes through, since other networks may call any. */
static void want_passed(struct view_builder *x, const struct object *gateway,
                        const struct gateway_server *server)
{
    if (!server->tls || server->tls->mode != SERVER_TLS_AUTO_PASSTHROUGH)
        return;
    view_record_name(x, VIEW_SERVICES, STR_NONE, STR_NONE);
    for (size_t i = 0; i < x->all->service_count; i++) {
        const struct service *s = x->all->services[i];

        if (!catalog_passes(gateway, server, s) || !view_sees(x, s))
            continue;
        want(x, PIECE_CALLED, false, s->key); /* its subsets are passed, too */
        view_put_service(&x->to, s);
    }
}

static void put_gateway(struct view_builder *x, const struct local_service *svc, struct str key)
{
    const struct object *gw = find_object_at(x, KIND_GATEWAY, key);
    const struct gateway *g = gw ? gw->spec : NULL;
    const struct multimap_list rules = multimap_get(&x->cache->bound, key);

    if (!gw)
        return;
    view_put_object(&x->to, gw);
    put_credentials(x, g, svc->ns);
    for (size_t i = 0; i < g->servers_count; i++)
        want_passed(x, gw, &g->servers[i]);
    view_record_name(x, VIEW_BOUND, key, STR_NONE);
    for (size_t i = 0; i < rules.count; i++) {
        const struct object *o = rules.items[i];

        if (view_is_exported(x, o))
            want_object(x, PIECE_ROUTES, site_virtual_service(o) != NULL, o);
    }
}

static void want_gateways(struct view_builder *x, size_t service)
{
    const struct local_service *svc = &x->v->services[service];
    const struct multimap_list gateways =
        view_cache_documents(x->cache, LIST_GATEWAYS, STR_NONE, STR_NONE, STR_NONE);

    view_record_name(x, VIEW_GATEWAYS, STR_NONE, STR_NONE);
    for (size_t i = 0; i < gateways.count; i++) {
        const struct object *gw = gateways.items[i];
        const struct labels *selector = &((const struct gateway *)gw->spec)->selector;

        if (gateway_reaches(gw, svc->ns) && entitlement_selects_gateway(svc, gw->meta.ns, selector))
            want_object(x, PIECE_GATEWAY, service, gw);
    }
}

/* Return the host's services one by one, beginning with the one that a policy was found by. */
static const struct local_service *own_service(const struct view_builder *x, size_t index)
{
    return &x->v->services[(x->current_service + index) % x->v->service_count];
}

static bool authenticates(const struct view_builder *x, const struct object *o)
{
    const struct peer_authentication *p = o->spec;
    bool wanted = str_eq(o->meta.ns, x->all->root_namespace) && p->selector.labels.count == 0;

    for (size_t k = 0; !wanted && k < x->v->service_count; k++) {
        const struct local_service *s = own_service(x, k);

        wanted = str_eq(o->meta.ns, s->ns) && labels_match(&s->labels, &p->selector.labels);
    }
    return wanted;
}

static bool is_for_own(const struct view_builder *x, const struct object *o,
                       const struct policy_target *target)
{
    bool wanted = false;

    for (size_t k = 0; !wanted && k < x->v->service_count; k++)
        wanted = catalog_is_for(x->all, o->meta.ns, target, own_service(x, k)) ||
                 selectors_may_guard(x->all, o, own_service(x, k));
    return wanted;
}

/* Telemetry, ProxyConfig and filters also apply to calls that come from no service. */
static bool is_for_callers(const struct view_builder *x, const struct object *o,
                           const struct policy_target *target)
{
    enum kind_id kind = o->meta.kind->id;

    return (kind == KIND_TELEMETRY || kind == KIND_PROXY_CONFIG || o->meta.kind->filter) &&
           !policy_target_at(target, 0) && target->selector.labels.count == 0 &&
           (str_eq(o->meta.ns, x->all->root_namespace) || view_is_own_namespace(x, o->meta.ns));
}

struct str view_policy_credential(const struct object *o)
{
    const struct authorization_policy *p = o->spec;

    if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY && p->provider)
        return p->provider->credential_name;
    return o->meta.kind->filter ? o->meta.kind->filter->credential(o) : STR_NONE;
}

static void use_providers(struct map *used, const struct provider_ref *refs, size_t count)
{
    for (size_t i = 0; i < count; i++)
        map_put(used, refs[i].name, used);
}

bool view_add_providers(struct map *used, const struct object *o)
{
    const struct authorization_policy *p = o->spec;
    const struct telemetry *t = o->spec;

    if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY && p->provider && p->provider->name.n > 0) {
        map_put(used, p->provider->name, used);
        return true;
    }
    if (o->meta.kind->id != KIND_TELEMETRY)
        return false;
    for (size_t i = 0; i < t->tracing_count; i++)
        use_providers(used, t->tracing[i].providers, t->tracing[i].providers_count);
    for (size_t i = 0; i < t->access_logging_count; i++)
        use_providers(used, t->access_logging[i].providers, t->access_logging[i].providers_count);
    return true;
}

/* Call this after the policies, which say which providers the host uses. */
static void put_mesh_config(struct view_builder *x)
{
    const struct object *o =
        catalog_object(x->all, KIND_MESH_CONFIG, x->all->root_namespace, STR(MESH_CONFIG_NAME));
    const struct default_providers *d;

    if (!o)
        return;
    d = ((const struct mesh_config *)o->spec)->default_providers;
    for (size_t i = 0; d && i < d->tracing_count; i++)
        map_put(&x->providers, d->tracing[i], x);
    for (size_t i = 0; d && i < d->access_logging_count; i++)
        map_put(&x->providers, d->access_logging[i], x);
    view_put_mesh_config(&x->to, o, &x->providers);
}

/* A policy applies by any label, so that it fails closed. Its secrets need granted labels. */
static bool is_entitled(const struct view_builder *x, const struct object *o,
                        const struct policy_target *target)
{
    bool has = is_for_callers(x, o, target);

    for (size_t k = 0; !has && k < x->v->service_count; k++)
        has = entitlement_has_policy(x->all, o->meta.ns, target, own_service(x, k));
    return has;
}

/* An agent computes its share of a limit from the endpoints of its own service. */
static void want_sharers(struct view_builder *x, const struct object *o)
{
    const struct rate_limit *r = o->spec;

    for (size_t k = 0; rate_limit_is_shared(r) && k < x->v->service_count; k++) {
        const struct local_service *own = &x->v->services[k];

        if (catalog_is_for(x->all, o->meta.ns, &r->target, own))
            want(x, PIECE_CALLED, false, own->key);
    }
}

/* Include a policy with its targets, from which the agent derives the workloads that it applies to.
 */
static void put_policy(struct view_builder *x, const struct object *o,
                       const struct policy_target *target)
{
    struct str secret = view_policy_credential(o);
    bool gets_secrets = is_entitled(x, o, target);
    const struct target_ref *t;

    if (gets_secrets) {
        view_put_object(&x->to, o);
        if (view_add_providers(&x->providers, o))
            view_update_forbid(x->to.update);
    } else {
        view_put_without_secrets(&x->to, o);
    }
    if (o->meta.kind->id == KIND_RATE_LIMIT)
        want_sharers(x, o);
    if (gets_secrets && secret.n > 0)
        put_one_credential(x, o->meta.ns, secret);
    for (size_t i = 0; (t = policy_target_at(target, i)); i++) {
        const struct object *to = catalog_target(x->all, o->meta.ns, t);

        view_record_name(x, VIEW_OBJECT, o->meta.ns, t->name);
        if (to)
            view_put_object(&x->to, to);
    }
}

/* Include only the policies that apply to this host's workloads. */
static void put_policies_of(struct view_builder *x, struct multimap_list list)
{
    for (size_t i = 0; i < list.count; i++) {
        const struct object *o = list.items[i];
        const struct policy_target *target = catalog_policy_target(o);
        enum kind_id kind = o->meta.kind->id;

        if (kind == KIND_PEER_AUTHENTICATION && authenticates(x, o))
            view_put_object(&x->to, o);
        if (!target)
            continue;
        if (is_for_own(x, o, target) || is_for_callers(x, o, target))
            put_policy(x, o, target);
    }
}

static void put_attached(struct view_builder *x, struct str ns, struct str target)
{
    view_record_name(x, VIEW_OBJECT, ns, target);
    put_policies_of(x, view_cache_documents(x->cache, LIST_TARGET, ns, target, STR_NONE));
}

/* A service without a port also gets the access policies that it would have with one, by which its
 * agent decides whether to close a mislabelled container. */
static void put_guards(struct view_builder *x, const struct local_service *s)
{
    put_attached(x, s->ns, s->name);
    for (size_t i = 0; i < s->labels.count; i++) {
        const struct label *l = &s->labels.items[i];
        const struct multimap_list list =
            view_cache_documents(x->cache, LIST_LABEL, s->ns, l->key, l->value);

        for (size_t k = 0; k < list.count; k++) {
            const struct object *o = list.items[k];

            if (catalog_service_selector(o))
                put_attached(x, s->ns, o->meta.name);
        }
    }
}

static void put_namespace_policies(struct view_builder *x)
{
    const struct str root = x->all->root_namespace;

    put_policies_of(x, view_cache_documents(x->cache, LIST_NAMESPACE, root, STR_NONE, STR_NONE));
    for (size_t i = 0; i < x->namespace_count; i++) {
        view_record_name(x, VIEW_NAMESPACE, x->namespaces[i], STR_NONE);
        put_policies_of(x, view_cache_documents(x->cache, LIST_NAMESPACE, x->namespaces[i],
                                                STR_NONE, STR_NONE));
    }
}

/* Policies that target a Service or ServiceEntry are included with that document. */
static void put_service_policies(struct view_builder *x, const struct local_service *s)
{
    const struct str root = x->all->root_namespace;

    view_record_name(x, VIEW_NAMESPACE, s->ns, STR_NONE);
    put_attached(x, s->ns,
                 s->is_gateway ? labels_get(&s->labels, STR(GATEWAY_NAME_LABEL)) : s->name);
    if (s->port == 0)
        put_guards(x, s);
    for (size_t k = 0; k < s->labels.count; k++) {
        const struct label *l = &s->labels.items[k];

        view_record_name(x, VIEW_LABEL, l->key, l->value);
        put_policies_of(x, view_cache_documents(x->cache, LIST_LABEL, s->ns, l->key, l->value));
        put_policies_of(x, view_cache_documents(x->cache, LIST_LABEL, root, l->key, l->value));
    }
}

static void put_offered(struct view_builder *x, struct str ns, struct str fqdn)
{
    const struct service *s = find_service(x, model_service_key(&x->arena, ns, fqdn));

    if (s) {
        view_put_service(&x->to, s);
        (void)put_borrowed_rules(x, s); /* as below */
    }
    (void)put_destination_rules(x, fqdn); /* for the limits of the server's side */
}

static void put_offers(struct view_builder *x, const struct local_service *own,
                       struct multimap_list list)
{
    struct offer offer;

    for (size_t i = 0; i < list.count; i++) {
        const struct object *o = list.items[i];

        if (!catalog_offers(x->all, o, own, &x->arena, &offer))
            continue;
        view_put_object(&x->to, o);
        put_attached(x, own->ns, o->meta.name);
        for (size_t h = 0; h < offer.host_count; h++)
            put_offered(x, own->ns, offer.hosts[h]);
    }
}

/* A DestinationRule's limits also apply on the server side, for the service of the workload's name
 * and those that select it. */
static void put_own_service(struct view_builder *x, const struct local_service *own)
{
    void *named = (void *)(uintptr_t)find_object(x, KIND_SERVICE, own->ns, own->name);

    put_offered(x, own->ns, own->fqdn);
    put_offers(x, own, (struct multimap_list){&named, named != NULL});
    put_offers(x, own, view_cache_documents(x->cache, LIST_NAMESPACE, own->ns, STR_NONE, STR_NONE));
    for (size_t i = 0; i < own->labels.count; i++)
        put_offers(x, own,
                   view_cache_documents(x->cache, LIST_LABEL, own->ns, own->labels.items[i].key,
                                        own->labels.items[i].value));
}

/* Include the Sidecars of the callers and of the services. The agent repeats the selection. */
static void put_sidecars(struct view_builder *x)
{
    struct caller caller = model_caller(x->v->services, x->v->service_count, x->v->ns);
    const struct object *own = caller.is_gateway ? NULL : view_sidecar(x, caller.ns, caller.labels);

    if (own)
        view_put_object(&x->to, own);
    for (size_t i = 0; i < x->v->service_count; i++) {
        const struct local_service *s = &x->v->services[i];
        const struct object *o = model_is_gateway(s) ? NULL : view_sidecar(x, s->ns, &s->labels);

        if (o)
            view_put_object(&x->to, o);
    }
}

/* ---- views ---- */

/* A host subscribes to "WorkloadGroup/NAMESPACE/NAME" to register by that group. No service has
 * such a key. */
static void put_subscription(struct view_builder *x, struct str key)
{
    const struct str prefix = STR(GROUP_KEY_PREFIX);
    const struct service *s = find_service(x, key);
    const struct object *group = NULL;

    if (!s && str_starts(key, prefix))
        group = find_object_at(x, KIND_WORKLOAD_GROUP, str_sub(key, prefix.n, key.n));
    if (group)
        view_put_object(&x->to, group);
    if (s && view_sees(x, s) && scope_sees(x->scope, s))
        want(x, PIECE_CALLED, false, s->key);
}

static void put_piece(struct view_builder *x, const struct view_piece_id *p)
{
    x->has_sites = (p->kind == PIECE_ROUTES || p->kind == PIECE_CALLED) && p->index;
    switch ((enum piece_kind)p->kind) {
    case PIECE_OWN_SERVICE:
        x->current_service = p->index;
        put_service_policies(x, &x->v->services[p->index]);
        put_own_service(x, &x->v->services[p->index]);
        break;
    case PIECE_GATEWAYS:
        want_gateways(x, p->index);
        break;
    case PIECE_GATEWAY:
        put_gateway(x, &x->v->services[p->index], p->key);
        break;
    case PIECE_ROUTES:
        put_routes(x, find_object_at(x, KIND_VIRTUAL_SERVICE, p->key));
        break;
    case PIECE_CALLED:
        put_called(x, find_service(x, p->key));
        break;
    case PIECE_SUBSCRIPTION:
        put_subscription(x, p->key);
        break;
    case PIECE_SELECTORS:
        view_put_selectors(x);
        break;
    case PIECE_SITES:
        view_put_sites(x);
        break;
    }
}

static void put_wanted(struct view_builder *x)
{
    const struct view_piece_id *p;

    while ((p = view_update_next(x->to.update)))
        put_piece(x, p);
}

static void put_own(struct view_builder *x, const struct host_class *a)
{
    const struct viewer *v = x->v;
    const struct map_entry *e;

    view_record_name(x, VIEW_HOST_CLASS, a->key, STR_NONE);
    put_sidecars(x);
    put_namespace_policies(x);
    view_put_networks(&x->to, v);
    want(x, PIECE_SELECTORS, 0, STR_NONE);
    want(x, PIECE_SITES, 0, STR_NONE);
    for (size_t i = 0; i < v->service_count; i++) {
        want(x, PIECE_OWN_SERVICE, i, STR_NONE);
        if (v->services[i].is_gateway)
            want(x, PIECE_GATEWAYS, i, STR_NONE);
    }
    for (size_t i = 0; i < a->orphan_rule_count; i++)
        want_object(x, PIECE_ROUTES, false, a->orphan_rules[i]);
    for (size_t i = 0; (e = map_each(v->subscriptions, &i));)
        want(x, PIECE_SUBSCRIPTION, 0, e->key);
    put_wanted(x);
    put_mesh_config(x);
}

/* All pieces depend on the host class and on the host's services. */
static uint64_t digest_context(const struct viewer *v, const struct host_class *a)
{
    uint64_t digest = a->serial + 2 * str_hash(v->ns) + v->wants_selectors;

    for (size_t i = 0; i < v->service_count; i++)
        digest = digest * 31 + model_service_digest(&v->services[i]);
    return digest;
}

static void update(struct view_builder *x, struct view *view, struct view_change *change)
{
    const struct host_class *a;
    struct view_update u;

    view_begin(x);
    a = host_class_find(x);
    x->to.shared = a->view;
    x->to.update = &u;
    view_update_begin(&u, view, x->cache, digest_context(x->v, a), change);
    put_own(x, a);
    view_update_end(&u, a->view);
    x->to.update = NULL;
    view_end(x);
}

void catalog_share_view(const struct catalog *all, const struct viewer *v, struct view_cache *cache,
                        struct view *view, struct view_change *change)
{
    update(&(struct view_builder){.all = all, .v = v, .cache = cache}, view, change);
}

/* change_set.c knows which documents this never includes. */
void catalog_view_reserve(const struct catalog *all, const struct viewer *v,
                          struct view_cache *cache, size_t first, catalog_reserve_fn *fn, void *arg)
{
    struct resources set = {0};
    struct view_update u;
    struct view_builder x = {
        .all = all, .v = v, .cache = cache, .to = {.set = &set, .update = &u}, .is_reserve = true};
    struct view pieces = {0};
    struct shared_view *shared;
    bool goes_on = true;

    view_begin(&x);
    x.to.shared = shared = host_class_find(&x)->view;
    for (size_t i = first; goes_on && i < all->service_count; i++) {
        const struct service *s = all->services[i];
        const bool is_seen = view_sees(&x, s) && scope_sees(x.scope, s);

        view_update_begin(&u, &pieces, cache, 0, NULL);
        if (is_seen)
            want(&x, PIECE_CALLED, false, s->key);
        put_wanted(&x);
        view_update_end(&u, shared);
        goes_on = fn(arg, s, is_seen ? &set : NULL);
        view_done(&pieces);
        resources_done(&set);
    }
    view_end(&x);
}

void catalog_view(const struct catalog *all, const struct viewer *v, struct resources *out)
{
    struct view_cache *cache = view_cache_new(all, NULL);
    struct view view = {0};

    catalog_share_view(all, v, cache, &view, NULL);
    view_list(&view, out);
    view_done(&view);
    view_cache_free(cache);
}

/* Build the view directly as a catalog, without encoding it. */
void catalog_pick(const struct catalog *all, const struct viewer *v, struct catalog *out)
{
    struct view_cache *cache = view_cache_new(all, NULL);
    struct view_builder x = {.all = all, .v = v, .cache = cache, .to.picked = out};
    struct view pieces = {0};

    out->revision = all->revision;
    out->epoch = all->epoch;
    out->services = ARENA_ARRAY(&out->arena, all->service_count + 1, struct service *);
    out->objects = ARENA_ARRAY(&out->arena, all->object_count + 1, struct object *);
    update(&x, &pieces, NULL);
    view_done(&pieces);
    view_cache_free(cache);
    view_settle_picked(out);
}
