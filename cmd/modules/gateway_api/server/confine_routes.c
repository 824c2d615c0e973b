/* What an editor may do with the documents of the Kubernetes Gateway API.
 *
 * A Gateway's allowedRoutes say who may attach, and a ReferenceGrant who may be called. What they
 * leave open is checked here: that a route takes no request from another team, that it leads
 * nowhere with the identity of others, and that a team cannot give its namespace an admitting
 * label. */
#include "cmd/modules/gateway_api/server/gateway_api.h"

#include "cmd/modules/gateway_api/derive/sharing.h"
#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "cmd/server/auth/confine_parts.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/base/bounded.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/virtual_service.h"
#include "pki/cert.h"
#include "store/records/registry.h"

static struct str namespace_of(const struct confine_review *r, struct str written)
{
    return written.n ? written : r->object->meta.ns;
}

static struct str service_host(const struct confine_review *r, struct str name, struct str ns)
{
    return arena_printf(&r->editor->arena, "%.*s.%.*s.svc.%.*s", STR_ARG(name),
                        STR_ARG(namespace_of(r, ns)), STR_ARG(r->editor->domain));
}

static void require_own_service(const struct confine_review *r, const char *field, struct str host)
{
    if (review_own_service(r, host))
        review_refuse(r, arena_printf(&r->editor->arena, "%s: %.*s", field, STR_ARG(host)),
                      "is no service of your namespaces, in a route that other namespaces obey");
}

/* ---- hosts ---- */

static void refuse_conflict(const struct confine_review *r, const struct sharing_conflict *c)
{
    const struct gwapi_parent *p =
        &((const struct gwapi_route *)r->object->spec)->parents[c->parent];
    struct arena *a = &r->editor->arena;
    const struct str gateway = model_service_key(a, namespace_of(r, p->ns), p->name),
                     host = str_eq(c->host, STR("*"))
                                ? STR("the listener")
                                : arena_printf(a, "the host %.*s", STR_ARG(c->host));

    switch (c->reason) {
    case SHARING_NO_HOSTS:
        review_refuse(r, STR("spec.hostnames"), "must be given for a Gateway of another namespace");
        break;
    case SHARING_HOST:
        review_refuse(
            r, host,
            arena_printf(a, "is in use by another namespace at the Gateway %.*s", STR_ARG(gateway))
                .p);
        break;
    case SHARING_WILDCARD:
        review_refuse(r, host,
                      arena_printf(a,
                                   "is a wildcard that your namespace was not given at the "
                                   "Gateway %.*s",
                                   STR_ARG(gateway))
                          .p);
        break;
    case SHARING_REQUESTS:
        review_refuse_requests(r, c->verdict, c->host, c->path);
        break;
    }
}

/* Does one gateway serve both the parent and this Gateway of Istio? */
static bool shares_gateway(const struct confine_review *r, const struct gwapi_parent *p,
                           const struct object *gateway)
{
    const struct labels named = {&(struct label){STR(GATEWAY_NAME_LABEL), p->name}, 1};
    const struct registry_workload *w;

    for (size_t i = 0; (w = registry_workload_each(r->editor->limits->server->registry, &i));) {
        if (w->port_count == 0 && str_eq(w->ns, namespace_of(r, p->ns)) &&
            gateway_reaches(gateway, w->ns) && registry_workload_has(w, &named) &&
            registry_workload_has(w, &((const struct gateway *)gateway->spec)->selector))
            return true;
    }
    return false;
}

static bool overlaps(struct str a, struct str b)
{
    return a.n > 0 && (match_host_covers(a, b) || match_host_covers(b, a));
}

/* Does the VirtualService serve a name at the Gateway that overlaps with `host`? Without one: does
 * the Gateway give such a name to another namespace? "*" is nobody's own. */
static bool holds(const struct editor *e, const struct object *rules, const struct object *gateway,
                  struct str host)
{
    const struct virtual_service *vs = rules ? rules->spec : NULL;
    const struct gateway *g = gateway->spec;
    bool is_held = false, may_hold = !vs;

    for (size_t k = 0; vs && k < vs->hosts_count && !may_hold; k++)
        may_hold = overlaps(vs->hosts[k], host);
    if (!may_hold)
        return false;
    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        for (size_t i = 0; i < s->hosts_count; i++) {
            const struct host_grant grant = host_grant_read(gateway, s->hosts[i]);

            is_held |= !vs && grant.ns.n && !editor_owns(e, grant.ns) &&
                       !str_eq(grant.host, STR("*")) && overlaps(grant.host, host);
            for (size_t k = 0; vs && k < vs->hosts_count; k++)
                is_held |= overlaps(host_grant_meet(&grant, rules->meta.ns, vs->hosts[k]), host);
        }
    }
    return is_held;
}

/* A gateway merges the rules of both APIs, so a site that Istio's kinds describe holds its host. */
static bool is_host_of_istio(const struct confine_review *r, const struct gwapi_parent *p,
                             struct str host)
{
    struct editor *e = r->editor;

    for (size_t i = 0; i < e->limits->object_count; i++) {
        const struct object *o = e->limits->objects[i];
        const struct virtual_service *vs = o->spec;

        if (o->meta.kind->id == KIND_GATEWAY && holds(e, NULL, o, host) && shares_gateway(r, p, o))
            return true;
        if (o->meta.kind->id != KIND_VIRTUAL_SERVICE || editor_owns(e, o->meta.ns))
            continue;
        for (size_t k = 0; k < vs->gateways_count; k++) {
            const struct object *gateway =
                editor_find_gateway(e, model_gateway_ref(&e->arena, vs->gateways[k], o->meta.ns));

            if (gateway && holds(e, o, gateway, host) && shares_gateway(r, p, gateway))
                return true;
        }
    }
    return false;
}

static void check_hostnames(const struct confine_review *r)
{
    struct editor *e = r->editor;
    const struct derivation *stored = e->limits->derivation;
    const struct gwapi_route *route = r->object->spec;
    struct sharing_conflict c;

    if (sharing_find_conflict(stored, r->object, &e->sharing, &c)) {
        refuse_conflict(r, &c);
        return;
    }
    for (size_t k = 0; k < route->parents_count; k++) {
        const struct gwapi_parent *p = &route->parents[k];

        if (gwapi_parent_is_service(p) || editor_owns(e, namespace_of(r, p->ns)))
            continue;
        for (size_t i = 0; i < route->hostnames_count; i++) {
            c = (struct sharing_conflict){.parent = k, .host = route->hostnames[i]};
            if ((is_host_of_istio(r, p, c.host) || editor_has_only_part(e, c.host)) &&
                sharing_exceeds_given(stored, r->object, &e->sharing, SHARING_HOST, &c))
                refuse_conflict(r, &c);
        }
    }
}

/* A listener chooses by server name, so a lent certificate must gain no host of another team. */
static void check_certificate(const struct confine_review *r)
{
    struct editor *e = r->editor;
    const struct object *stored = validate_index_find(e->limits->stored, &r->object->meta),
                        *gateway;
    const struct credential *before = stored ? stored->spec : NULL, *after = r->object->spec;
    struct str kept = before ? cert_hosts(before->certificate, &e->arena) : STR_NONE, name;
    struct str rest = cert_hosts(after->certificate, &e->arena);
    const size_t room = rest.n / 2 + 1;
    struct str *gained = ARENA_ARRAY(&e->arena, room, struct str);
    struct map seen = {0};
    size_t count = 0;

    while (str_next(&kept, ',', &name))
        map_put(&seen, name, e);
    while (str_next(&rest, ',', &name)) {
        if (name.n > 0 && !map_put(&seen, name, e))
            NEXT_SLOT(gained, count, room) = name;
    }
    map_done(&seen);
    gateway = sharing_find_borrower(e->limits->derivation, &r->object->meta, gained, count,
                                    &e->sharing, &name);
    if (gateway)
        review_refuse(r, arena_printf(&e->arena, "the certificate's name %.*s", STR_ARG(name)),
                      arena_printf(&e->arena,
                                   "is in use by another namespace at the Gateway %.*s/%.*s",
                                   STR_ARG(gateway->meta.ns), STR_ARG(gateway->meta.name))
                          .p);
}

/* ---- routes ---- */

/* The stored ServiceEntry of a parent or target, or NULL. An editor's later version has its own
 * check, and what is derived reaches no further than the entry. */
static const struct service_entry *entry_of(const struct confine_review *r,
                                            const struct gwapi_parent *p)
{
    const struct object_meta m = {
        .kind = kind_get(KIND_SERVICE_ENTRY), .ns = namespace_of(r, p->ns), .name = p->name};
    const struct object *o =
        gwapi_parent_is_entry(p) ? validate_index_find(r->editor->limits->stored, &m) : NULL;

    return o ? o->spec : NULL;
}

static bool is_exported_to_others(const struct confine_review *r, const struct service_entry *e)
{
    bool is_exported = e->export_to_count == 0;

    for (size_t i = 0; i < e->export_to_count; i++) {
        const struct str ns = e->export_to[i];

        is_exported |=
            !str_eq(ns, STR("~")) &&
            (str_eq(ns, STR("*")) ||
             !editor_owns_callers(r->editor, str_eq(ns, STR(".")) ? r->object->meta.ns : ns));
    }
    return is_exported;
}

/* `is_obeyed` tells whether callers of other namespaces obey the document for this service. */
static void check_service(const struct confine_review *r, const char *field,
                          const struct gwapi_parent *p, bool is_obeyed)
{
    const struct service_entry *e = entry_of(r, p);
    const struct str host = service_host(r, p->name, p->ns);
    const struct str *hosts = e ? e->hosts : &host;
    const size_t count = e ? e->hosts_count : !gwapi_parent_is_entry(p);

    review_check_trusted_hosts(r, hosts, count);
    if (is_obeyed && gwapi_parent_is_entry(p) &&
        !str_eq(namespace_of(r, p->ns), r->object->meta.ns))
        review_refuse(
            r, str_from(field),
            "is a ServiceEntry of another namespace, in a route that other namespaces obey");
    for (size_t i = 0; is_obeyed && (!e || is_exported_to_others(r, e)) && i < count; i++)
        require_own_service(r, field, hosts[i]);
}

/* Return a policy that refuses calls to the services of all namespaces, or NULL. */
static const struct object *find_root_denial(const struct root_documents *d)
{
    for (size_t i = 0; i < d->count; i++) {
        const struct object *o = d->objects[i];
        const struct authorization_policy *p = o->spec;

        if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY && p &&
            str_eq(o->meta.ns, d->root_namespace) && p->action == AUTHZ_DENY &&
            p->target.selector.labels.count == 0 && !policy_target_at(&p->target, 0) &&
            !authorization_is_dry_run(o))
            return o;
    }
    return NULL;
}

/* The policy replaces the mesh's TLS, so a service's agent no longer knows the gateway. */
static void check_backend_policy(struct confine_review *r)
{
    const struct gwapi_tls_policy *p = r->object->spec;
    struct arena *a = &r->editor->arena;
    const struct object *denial;
    bool is_in_mesh = false;

    for (size_t i = 0; i < p->targets_count; i++) {
        const struct service_entry *e = entry_of(r, &p->targets[i]);

        check_service(r, "targetRef", &p->targets[i], true);
        is_in_mesh |=
            !gwapi_parent_is_entry(&p->targets[i]) || (e && e->location == LOCATION_MESH_INTERNAL);
    }
    denial = is_in_mesh ? find_root_denial(&r->editor->root) : NULL;
    if (denial)
        review_refuse(r, STR("its TLS"),
                      arena_printf(a, "hides the gateway's identity and requests from %.*s",
                                   STR_ARG(object_label(a, &denial->meta)))
                          .p);
}

/* Do callers of other namespaces obey it for this parent? A route for a Service of another
 * namespace applies only to the callers of its own. */
static bool is_public(const struct confine_review *r, const struct gwapi_parent *p)
{
    const struct str own = r->object->meta.ns, ns = namespace_of(r, p->ns);

    if (!gwapi_parent_is_service(p))
        return !editor_owns(r->editor, ns);
    return str_eq(ns, own) || !editor_owns_callers(r->editor, own);
}

/* At a gateway, a Service of another namespace needs its owner's ReferenceGrant anyway. */
static void check_backend(const struct confine_review *r, const struct gwapi_backend *b,
                          bool is_for_callers)
{
    if (gwapi_backend_is_hostname(b))
        require_own_service(r, "backendRef", b->name);
    else if (is_for_callers)
        require_own_service(r, "backendRef", service_host(r, b->name, b->ns));
}

static void check_route(struct confine_review *r)
{
    const struct gwapi_route *route = r->object->spec;
    bool is_for_callers = false;

    r->is_private = true;
    for (size_t i = 0; i < route->parents_count; i++) {
        const struct gwapi_parent *p = &route->parents[i];

        r->is_private &= !is_public(r, p);
        if (!gwapi_parent_is_service(p))
            continue;
        is_for_callers |= is_public(r, p);
        check_service(r, "parentRef", p, is_public(r, p));
    }
    for (size_t i = 0; i < route->rules_count; i++) {
        const struct gwapi_rule *rule = &route->rules[i];

        for (size_t k = 0; k < rule->backends_count; k++)
            check_backend(r, &rule->backends[k], is_for_callers);
        for (size_t k = 0; k < rule->filters_count; k++) {
            if (rule->filters[k].mirror)
                check_backend(r, &rule->filters[k].mirror->backend, is_for_callers);
        }
    }
    check_hostnames(r);
}

/* ---- the labels of a Namespace ---- */

/* Check the labels of `some` that `others` lacks, or with `is_any_change` has with another
 * value. */
static void check_labels(const struct confine_review *r, const struct labels *some,
                         const struct labels *others, bool is_any_change)
{
    struct editor *e = r->editor;

    for (size_t i = 0; i < some->count; i++) {
        const struct label *l = &some->items[i];
        const struct object *gateway = sharing_selector_of(e->limits->derivation, l->key);

        if (gateway && (!labels_have_key(others, l->key) ||
                        (is_any_change && !str_eq(labels_get(others, l->key), l->value))))
            review_refuse(r, arena_printf(&e->arena, "the label %.*s", STR_ARG(l->key)),
                          arena_printf(&e->arena,
                                       "decides which routes the Gateway %.*s/%.*s admits",
                                       STR_ARG(gateway->meta.ns), STR_ARG(gateway->meta.name))
                              .p);
    }
}

static void check_namespace(const struct confine_review *r, bool is_deleted)
{
    static const struct labels none;
    const struct object *stored = validate_index_find(r->editor->limits->stored, &r->object->meta);
    const struct labels *before = stored ? &stored->meta.labels : &none,
                        *after = is_deleted ? &none : &r->object->meta.labels;

    check_labels(r, after, before, true);
    check_labels(r, before, after, false);
}

/* ---- the hooks ---- */

bool confine_routes_may_edit(struct confine_review *r, bool is_deleted)
{
    const enum kind_id kind = r->object->meta.kind->id;
    struct label name = {STR(GATEWAY_NAME_LABEL), r->object->meta.name};

    if (kind == KIND_NAMESPACE)
        check_namespace(r, is_deleted);
    if (is_deleted)
        return false;
    if (kind == KIND_CREDENTIAL)
        check_certificate(r);
    else if (kind == KIND_KUBERNETES_GATEWAY)
        review_check_gateway_hosts(r, &(struct labels){&name, 1});
    else if (kind == KIND_BACKEND_TLS_POLICY)
        check_backend_policy(r);
    else if (kind_is_route(kind))
        check_route(r);
    /* A ReferenceGrant gives away only what is the namespace's. */
    return kind == KIND_KUBERNETES_GATEWAY || kind == KIND_BACKEND_TLS_POLICY ||
           kind == KIND_REFERENCE_GRANT || kind_is_route(kind);
}

void confine_routes_review_whole_host(const struct confine_review *r, struct str host)
{
    struct gwapi_route route = *(const struct gwapi_route *)r->object->spec;
    struct object whole = *r->object;
    struct confine_review review = *r;

    route.hostnames = &host;
    route.hostnames_count = 1;
    route.rules_count = 0;
    whole.spec = &route;
    review.object = &whole;
    check_hostnames(&review);
}
