/* The verdicts of the derivation become findings at the user's documents. */
#include "cmd/modules/gateway_api/derive/sharing.h"
#include "cmd/modules/gateway_api/derive/verdicts.h"
#include "cmd/modules/gateway_api/documents/parts.h"
#include "mesh/base/limits.h"
#include "mesh/kinds/lent_credential.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/identity.h"

#define GATEWAY_NAME_BYTES 41u /* what "gateway " leaves of the name of an INI section */

static const struct source *source_of(const struct derivation *d, const struct object *o)
{
    return d ? derivation_source(d, o->meta.kind->id, o->meta.ns, o->meta.name) : NULL;
}

/* Refuse a document that has the name of a derived one. A mesh without these kinds keeps all names,
 * and so can hold the output of weft convert. */
static void check_name(struct world *w, const struct check *c, const struct object *o)
{
    const struct derivation *d = w->index->derivation;

    if (d && derivation_source_at(d, 0) && derive_is_reserved(o->meta.name))
        FAIL(c, node_path(o->node, "metadata.name"), FIND_ENVELOPE,
             "such names are reserved for what is derived from the Gateway API")
            ->hint = STR("choose another name");
    if (lent_credential_is_named(o))
        FAIL(c, node_path(o->node, "spec.servers"), FIND_VALUE,
             "only a Gateway of the Gateway API can use a Credential of another namespace")
            ->hint = STR("name it in certificateRefs, and apply a ReferenceGrant beside it");
}

/* ---- Gateways ---- */

static bool asks_cert_manager(const struct object_meta *m)
{
    return labels_have_key(&m->annotations, STR("cert-manager.io/issuer")) ||
           labels_have_key(&m->annotations, STR("cert-manager.io/cluster-issuer"));
}

static struct str namespace_of(const struct check *c, const struct gwapi_ref *ref)
{
    return ref->ns.n ? ref->ns : c->m->ns;
}

static struct finding *warn_of_credential(const struct check *c, const struct gwapi_ref *ref,
                                          const char *content, const char *flags)
{
    const struct str ns = namespace_of(c, ref);
    struct finding *f = WARN_AS(c, FIND_NO_CREDENTIAL, ref->node,
                                "there is no Credential %.*s/%.*s with %s: the listener cannot "
                                "serve the clients that need it",
                                STR_ARG(ns), STR_ARG(ref->name), content);

    f->hint = arena_printf(c->f->arena, "run weft credential create %.*s -n %.*s %s",
                           STR_ARG(ref->name), STR_ARG(ns), flags);
    return f;
}

/* Without a grant, nothing is told about the other namespace. Returns whether it has one. */
static bool check_grant(const struct check *c, const struct derivation *d,
                        const struct object *gateway, const struct gwapi_ref *ref)
{
    if (verdict_permits_certificate(d, gateway, ref))
        return true;
    WARN_AS(c, FIND_NOT_PERMITTED, ref->node,
            "no ReferenceGrant permits the Credential %.*s/%.*s (RefNotPermitted): the listener "
            "does not use it",
            STR_ARG(ref->ns), STR_ARG(ref->name))
        ->hint = arena_printf(
        c->f->arena,
        "apply a ReferenceGrant in the namespace %.*s, from Gateway of %.*s to that Secret",
        STR_ARG(ref->ns), STR_ARG(gateway->meta.ns));
    return false;
}

static void check_credentials(struct world *w, const struct check *c, const struct object *o,
                              const struct gwapi_listener *l)
{
    const struct gwapi_ref *authorities = verdict_authorities(o->spec, l), *first = NULL;
    const struct str mode = labels_get(&l->tls->options, STR(GWAPI_TERMINATE_MODE));
    bool lacks_own_authorities = !authorities && str_ends(mode, STR("MUTUAL"));

    for (size_t i = 0; i < verdict_certificate_count(l); i++) {
        const struct gwapi_ref *ref = &l->tls->certificates[i];
        struct finding *f;

        if (!check_grant(c, w->index->derivation, o, ref))
            continue;
        if (str_eq(namespace_of(c, ref), c->m->ns)) {
            first = first ? first : ref;
            lacks_own_authorities &= !gateways_has_authorities(w, c->m->ns, ref->name);
        }
        if (gateways_has_certificate(w, namespace_of(c, ref), ref->name))
            continue;
        f = warn_of_credential(c, ref, "a certificate", "--cert FILE --key FILE");
        if (asks_cert_manager(c->m))
            f->hint =
                STR("in place of cert-manager, apply a Credential of this name with spec.acme");
    }
    if (lacks_own_authorities && first)
        warn_of_credential(c, first, "the authorities of clients",
                           "--cert FILE --key FILE --ca FILE");
    else if (lacks_own_authorities && verdict_certificate_count(l) > 0)
        WARN_AS(c, FIND_NO_CREDENTIAL, l->node,
                "a lent Credential gives no authorities of clients, so the listener is left out")
            ->hint = STR("name a Credential of the Gateway's namespace in spec.tls.frontend");
    if (authorities && !gateways_has_authorities(w, c->m->ns, authorities->name))
        warn_of_credential(c, authorities, "the authorities of clients", "--ca FILE");
}

/* Report the conflicts of the Gateways that are derived from a listener, at the listener. */
static void check_rivals(struct world *w, const struct check *c, const struct gwapi_listener *l,
                         const struct listener_state *state)
{
    for (size_t i = 0; i < state->gateways.count; i++) {
        const struct object *derived = state->gateways.items[i];
        struct findings own;

        findings_init(&own, &w->scratch);
        gateways_check_rivals(w, &(struct check){&derived->meta, &own}, derived);
        for (const struct finding *x = own.first; x; x = x->next)
            WARN_AS(c, x->code, l->node, "%.*s", STR_ARG(x->detail));
    }
}

/* A Gateway may have a name that a section [gateway NAME] cannot have. */
static struct str serving_hint(const struct object_meta *m, struct arena *a)
{
    const struct str label = arena_printf(a, "add label.%s = %.*s to any gateway of this namespace",
                                          GATEWAY_NAME_LABEL, STR_ARG(m->name));

    if (m->name.n > GATEWAY_NAME_BYTES || !identity_label_ok(m->name))
        return label;
    return arena_printf(a, "run weft join --gateway --gateway-name %.*s/%.*s on a host, or %.*s",
                        STR_ARG(m->ns), STR_ARG(m->name), STR_ARG(label));
}

static void check_gateway(struct world *w, const struct check *c, const struct object *o)
{
    const struct source *s = source_of(w->index->derivation, o);
    const struct gwapi_gateway *g = o->spec, *known = s ? s->object->spec : NULL;
    struct label label = {STR(GATEWAY_NAME_LABEL), o->meta.name};
    const struct labels labels = {.items = &label, .count = 1};
    const struct workload_query q = {.roles = ROLE_OF_GATEWAY, .ns = o->meta.ns, .labels = &labels};

    if (workloads_are_known(w) && !workloads_first(w, q))
        WARN_AS(c, FIND_NO_WORKLOAD, NULL,
                "no host serves this Gateway: no port is opened until there is one")
            ->hint = serving_hint(&o->meta, c->f->arena);
    for (size_t i = 0; known && i < MIN(g->listeners_count, known->listeners_count); i++) {
        const struct gwapi_listener *l = &g->listeners[i];
        const struct gwapi_ref *kind = verdict_unsuitable_kind(l);

        if (s->listeners[i].problem.n)
            FAIL(c, l->node, FIND_VALUE, "the listener cannot be opened: %.*s",
                 STR_ARG(s->listeners[i].problem));
        if (kind)
            WARN_AS(c, FIND_NO_EFFECT, kind->node, "a listener of this protocol takes no %.*s",
                    STR_ARG(kind->kind));
        if (l->tls && w->scope && !world_is_partial(w))
            check_credentials(w, c, o, l);
        check_rivals(w, c, l, &s->listeners[i]);
    }
}

/* ---- backends ---- */

struct route_review {
    struct world *w;
    const struct check *c;
    const struct object *route;
    const struct derivation *before; /* if set, only what a change takes away is reported */
};

static void check_permission(void *arg, const struct gwapi_backend *b)
{
    const struct route_review *r = arg;

    if (!verdict_has_parent(r->route, false) ||
        verdict_permits(r->w->index->derivation, r->route, b) ||
        (r->before && !verdict_permits(r->before, r->route, b)))
        return;
    WARN_AS(r->c, FIND_NOT_PERMITTED, b->node,
            "no ReferenceGrant permits the Service %.*s/%.*s as a backend (RefNotPermitted): its "
            "share of the traffic is refused",
            STR_ARG(b->ns), STR_ARG(b->name))
        ->hint =
        arena_printf(r->c->f->arena,
                     "apply a ReferenceGrant in the namespace %.*s, from %s of %.*s to "
                     "that Service",
                     STR_ARG(b->ns), r->route->meta.kind->name, STR_ARG(r->route->meta.ns));
}

static void check_backend(void *arg, const struct gwapi_backend *b)
{
    const struct route_review *r = arg;
    const struct derivation *d = r->w->index->derivation;
    const bool in_mesh = verdict_has_parent(r->route, true);
    struct str gateway = STR("gateway");
    const struct virtual_service rules = {.gateways = &gateway, .gateways_count = !in_mesh};
    const struct destination to = {.node = b->node,
                                   .host = verdict_backend_host(d, r->route, b, &r->w->scratch),
                                   .port.number = b->port};

    if (in_mesh || verdict_permits(d, r->route, b))
        routes_check_destination(r->w, r->c, &rules, &to);
}

void gateway_api_check_backends(struct world *w, const struct check *c, const struct object *o)
{
    if (w->index->derivation)
        verdict_each_backend(o, check_backend, &(struct route_review){w, c, o, NULL});
}

/* ---- parents ---- */

static void warn_of_verdict(const struct route_review *r, const struct gwapi_parent *p)
{
    static const char *const hints[PARENT_ACCEPTED] = {
        [PARENT_NO_GATEWAY] = "apply the Gateway, or give its namespace in parentRefs",
        [PARENT_NO_LISTENER] = "name one of its listeners, or leave out sectionName and port",
        [PARENT_WRONG_KIND] = "see the protocol and allowedRoutes.kinds of its listeners",
        [PARENT_WRONG_NAMESPACE] = "its owner can admit the namespace in allowedRoutes.namespaces",
        [PARENT_NO_COMMON_HOST] = "use a host name that the hostname of a listener covers",
    };
    const enum parent_verdict v = verdict_of_parent(r->w->index->derivation, r->route, p);

    if (v == PARENT_ACCEPTED ||
        (r->before && verdict_of_parent(r->before, r->route, p) != PARENT_ACCEPTED))
        return;
    WARN_AS(r->c, FIND_NOT_ACCEPTED, p->node, "%.*s, so the route has no effect there",
            STR_ARG(verdict_text(v, r->route, p, &r->w->scratch)))
        ->hint = str_from(hints[v]);
}

static void check_service_parent(struct world *w, const struct check *c, const struct object *route,
                                 const struct gwapi_parent *p)
{
    const struct str fqdn = verdict_parent_host(w->index->derivation, route, p, &w->scratch);
    const struct known_service s = services_find(w, fqdn, c->m->ns);
    struct multimap_list list = multimap_get(&w->index->mesh_hosts, fqdn);
    const struct object *derived = pop_last(&list), *twin;
    bool has_port = p->port == 0 || s.port_count == 0;

    for (size_t i = 0; i < s.port_count; i++)
        has_port = has_port || s.ports[i].number == p->port;
    if (services_lack(w, fqdn, c->m->ns))
        WARN_AS(c, FIND_UNKNOWN_HOST, p->node,
                "no service is known as %.*s: the rules have no effect until there is one",
                STR_ARG(fqdn))
            ->hint = services_hint(w, c->f, fqdn, c->m->ns);
    else if (!has_port)
        WARN_AS(c, FIND_NOT_ACCEPTED, check_member(p->node, "port"),
                "%.*s has no port %u, so the route has no effect there", STR_ARG(fqdn), p->port);
    while (derived && !(world_is_derived(w, derived) && str_eq(derived->meta.ns, c->m->ns)))
        derived = pop_last(&list);
    twin = derived ? routes_find_twin(w, derived, fqdn) : NULL;
    if (twin)
        WARN_AS(c, FIND_ROUTE_CONFLICT, p->node,
                "%.*s has rules for %.*s too; callers in the mesh obey one of the two",
                STR_ARG(object_label(&w->scratch, &twin->meta)), STR_ARG(fqdn))
            ->hint = STR("the nearer exportTo counts, then the older one; keep only one of them");
}

/* ---- routes ---- */

static void fail_size(const struct check *c, const struct source *route, struct arena *scratch)
{
    FAIL(c, NULL, FIND_LIMIT, "with %.*s, the rules of the host %.*s would exceed %u MiB",
         STR_ARG(object_label(scratch, &route->object->meta)), STR_ARG(route->full_host),
         LIMIT_OBJECT_BYTES >> 20)
        ->hint = STR("use fewer matches, or divide the routes among several hosts");
}

static void warn_of_rival(struct world *w, const struct check *c, const struct source *route)
{
    WARN_AS(c, FIND_ROUTE_CONFLICT, NULL, "the older %.*s takes the same connections, and serves",
            STR_ARG(object_label(&w->scratch, &route->rival->object->meta)))
        ->hint = STR("put all backends into one route, or give this one another listener");
}

static void check_route(struct world *w, const struct check *c, const struct object *o)
{
    const struct source *s = source_of(w->index->derivation, o);
    struct route_review review = {w, c, o, NULL};
    const struct gwapi_route *r = o->spec;

    if (!s)
        return;
    if (s->problem.n) {
        FAIL(c, r->node, FIND_VALUE, "the route cannot be served: %.*s", STR_ARG(s->problem));
        return;
    }
    if (s->is_left_out) {
        const char *reason = LEFT_OUT_REASON;

        FAIL(c, r->node, FIND_LIMIT, "the route is not served: %s", reason)->hint =
            STR("name one listener by sectionName, or use fewer hostnames");
        return;
    }
    if (s->full_host.n)
        fail_size(c, s, &w->scratch);
    if (s->rival)
        warn_of_rival(w, c, s);
    if (s->bypassed)
        WARN_AS(
            c, FIND_ROUTE_CONFLICT, NULL,
            "its requests are served in plaintext too, in place of the redirect to HTTPS of %.*s",
            STR_ARG(object_label(&w->scratch, &s->bypassed->object->meta)))
            ->hint = STR("name the listeners that you mean by sectionName in parentRefs");
    for (size_t i = 0; i < r->parents_count; i++) {
        if (!gwapi_parent_is_service(&r->parents[i]))
            warn_of_verdict(&review, &r->parents[i]);
        else if (istio_conventions_check_entry(w, c, o, &r->parents[i]))
            check_service_parent(w, c, o, &r->parents[i]);
    }
    verdict_each_backend(o, check_permission, &review);
    gateway_api_check_backends(w, c, o);
}

/* ---- what a change does to other documents ---- */

/* `cause` is a document of the change. */
static void check_bystander(struct world *w, const struct derivation *before,
                            const struct check *cause, const struct object *route)
{
    const struct object_meta m = {.kind = route->meta.kind,
                                  .ns = route->meta.ns,
                                  .name = route->meta.name,
                                  .annotations = route->meta.annotations}; /* without its file */
    struct route_review review = {w, &(struct check){&m, cause->f}, route, before};
    const struct gwapi_route *r = route->spec;
    struct sharing_conflict conflict;

    for (size_t i = 0; i < r->parents_count; i++)
        warn_of_verdict(&review, &r->parents[i]);
    verdict_each_backend(route, check_permission, &review);
    if (sharing_find_intrusion(before, w->index->derivation, route, &w->scratch, &conflict))
        FAIL(cause, NULL, FIND_CONFLICT,
             "the change would admit %.*s to the host %.*s, which %.*s serves",
             STR_ARG(object_label(&w->scratch, &m)), STR_ARG(conflict.host),
             STR_ARG(object_label(&w->scratch, &conflict.holder->meta)))
            ->hint = STR("delete that route first; to share the host, apply it together with this");
}

/* Report the certificates that a change no longer lends to a stored Gateway. */
static void check_borrower(const struct derivation *before, const struct derivation *after,
                           const struct object *gateway, struct findings *f)
{
    const struct object_meta m = {.kind = gateway->meta.kind,
                                  .ns = gateway->meta.ns,
                                  .name = gateway->meta.name}; /* without its file */
    const struct gwapi_gateway *g = gateway->spec;

    for (const struct gwapi_listener *l = g->listeners; l < g->listeners + g->listeners_count;
         l++) {
        for (size_t i = 0; i < verdict_certificate_count(l); i++) {
            if (verdict_permits_certificate(before, gateway, &l->tls->certificates[i]))
                (void)check_grant(&(struct check){&m, f}, after, gateway, &l->tls->certificates[i]);
        }
    }
}

/* Check what a change does to the routes that it does not touch. */
void gateway_api_check_change(struct world *w, const struct derivation *before, struct findings *f)
{
    const struct derivation *after = w->index->derivation;
    struct check cause = {.f = f};
    bool has_only_routes = true;
    const struct source *s;

    if (before == after)
        return;
    for (size_t i = 0; i < w->touched->count; i++) {
        const struct object_meta *m = &w->touched->items[i]->meta;

        if (derivation_reads(after, m) &&
            (!cause.m || (has_only_routes && !kind_is_route(m->kind->id))))
            cause.m = m;
        has_only_routes &= !derive_reads(m->kind) || kind_is_route(m->kind->id);
    }
    for (size_t i = 0; (s = derivation_source_at(after, i)); i++) {
        const struct source *old =
            s->full_host.n || !has_only_routes ? source_of(before, s->object) : NULL;

        if (!old || old->object != s->object)
            continue;
        if (s->object->meta.kind->id == KIND_KUBERNETES_GATEWAY)
            check_borrower(before, after, s->object, f);
        if (!kind_is_route(s->object->meta.kind->id))
            continue;
        if (s->full_host.n && old->full_host.n == 0)
            fail_size(&cause, s, &w->scratch);
        if (!has_only_routes)
            check_bystander(w, before, &cause, s->object);
    }
    /* Such a document can only be stored while the mesh has none of these kinds. */
    for (size_t i = 0; !derivation_source_at(before, 0) && i < after->documents.count; i++) {
        const struct object_meta *m = &after->documents.items[i]->meta;

        if (multimap_get(&w->index->by_name, object_label(&w->scratch, m)).count > 1)
            FAIL(&cause, NULL, FIND_CONFLICT,
                 "the stored %s %.*s of the namespace %.*s has the name of a derived document",
                 m->kind->name, STR_ARG(m->name), STR_ARG(m->ns))
                ->hint = STR("delete it first, or together with this");
    }
    backend_tls_check_change(w, before, f);
}

void gateway_api_check(struct world *w, const struct check *c, const struct object *o)
{
    const enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_KUBERNETES_GATEWAY) {
        check_gateway(w, c, o);
        istio_conventions_check_labels(w, c, o);
    }
    if (kind == KIND_KUBERNETES_GATEWAY || kind == KIND_BACKEND_TLS_POLICY)
        backend_tls_check(w, c, o);
    if (kind_is_route(kind))
        check_route(w, c, o);
    if (kind == KIND_GATEWAY || kind == KIND_VIRTUAL_SERVICE || kind == KIND_DESTINATION_RULE ||
        kind == KIND_CREDENTIAL)
        check_name(w, c, o);
}
