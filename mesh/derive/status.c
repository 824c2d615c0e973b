#include "mesh/derive/status.h"

#include "mesh/derive/nodes.h"
#include "mesh/derive/parts.h"

#define CONTROLLER_NAME "weft/gateway"

struct reporting {
    const struct derivation *d;
    const struct source *source;
    const struct derive_facts *facts;
    struct arena *a;
};

/* Why a condition does not hold. */
struct flaw {
    const char *reason; /* NULL: it holds */
    struct str message;
};

static void add_condition(const struct reporting *r, struct node *list, const char *type,
                          struct flaw flaw)
{
    struct node *c = derived_map(r->a, list, NULL);

    derived_text(r->a, c, "type", str_from(type));
    derived_text(r->a, c, "status", flaw.reason ? STR("False") : STR("True"));
    derived_text(r->a, c, "reason", str_from(flaw.reason ? flaw.reason : type));
    derived_text(r->a, c, "message", flaw.reason ? flaw.message : STR(""));
}

/* ---- Gateways ---- */

static struct flaw credential_flaw(const struct reporting *r, const struct gwapi_ref *ref,
                                   const char *reason)
{
    const struct str ns = r->source->object->meta.ns;

    if (!ref || r->facts->has_credential(r->facts->arg, ns, ref->name))
        return (struct flaw){0};
    return (struct flaw){reason, arena_printf(r->a, "there is no Credential %.*s/%.*s", STR_ARG(ns),
                                              STR_ARG(ref->name))};
}

static struct flaw tls_flaw(const struct reporting *r, const struct gwapi_listener *l)
{
    struct flaw flaw = credential_flaw(r, verdict_authorities(r->source->object->spec, l),
                                       "InvalidCACertificateRef");

    for (size_t i = 0; !flaw.reason && i < verdict_certificate_count(l); i++)
        flaw = credential_flaw(r, &l->tls->certificates[i], "InvalidCertificateRef");
    return flaw;
}

/* Returns why the listener is not programmed. */
static struct flaw add_listener(const struct reporting *r, size_t index, struct node *to)
{
    const struct gwapi_listener *l = listener_at(r->source, index);
    const struct listener_state *state = &r->source->listeners[index];
    struct flaw accepted = {0}, programmed = {0}, resolved = tls_flaw(r, l);
    struct node *list;

    if (state->problem.n)
        accepted = (struct flaw){"UnsupportedValue", state->problem};
    else if (verdict_authorities(r->source->object->spec, l) && resolved.reason &&
             strcmp(resolved.reason, "InvalidCACertificateRef") == 0)
        accepted = (struct flaw){"NoValidCACertificate", resolved.message};
    if (accepted.reason || resolved.reason)
        programmed =
            (struct flaw){"Invalid", accepted.reason ? accepted.message : resolved.message};
    if (!resolved.reason && verdict_unsuitable_kind(l))
        resolved = (struct flaw){"InvalidRouteKinds",
                                 STR("allowedRoutes.kinds has a kind for another protocol")};
    derived_text(r->a, to, "name", l->name);
    derived_number(r->a, to, "attachedRoutes", (int64_t)state->route_count);
    list = derived_list(r->a, to, "supportedKinds");
    for (enum kind_id kind = 0; kind < KIND_COUNT; kind++) {
        if (!verdict_takes_kind(l, kind))
            continue;
        derived_text(r->a, derived_map(r->a, list, NULL), "group", STR(GWAPI_GROUP));
        derived_text(r->a, list->last, "kind", str_from(kind_get(kind)->name));
    }
    list = derived_list(r->a, to, "conditions");
    add_condition(r, list, "Accepted", accepted);
    add_condition(r, list, "Programmed", programmed);
    add_condition(r, list, "ResolvedRefs", resolved);
    return programmed;
}

/* A Gateway is programmed if a host serves it, and at least one listener works. */
static void add_gateway(const struct reporting *r, struct node *to)
{
    const struct object_meta *m = &r->source->object->meta;
    const struct gwapi_gateway *g = r->source->object->spec;
    struct node *conditions = derived_list(r->a, to, "conditions");
    struct node *addresses = derived_list(r->a, to, "addresses");
    struct node *listeners = derived_list(r->a, to, "listeners");
    struct flaw programmed = {0};
    struct str *found;
    size_t count = r->facts->addresses(r->facts->arg, m->ns, m->name, r->a, &found);

    for (size_t i = 0; i < g->listeners_count; i++) {
        const struct flaw flaw = add_listener(r, i, derived_map(r->a, listeners, NULL));

        if (i == 0 || !flaw.reason)
            programmed = flaw;
    }
    if (count > 0 && g->addresses_count > 0 && g->addresses[0].value.n > 0) {
        found = &g->addresses[0].value;
        count = 1;
    }
    for (size_t i = 0; i < count; i++) {
        derived_text(r->a, derived_map(r->a, addresses, NULL), "type", STR("IPAddress"));
        derived_text(r->a, addresses->last, "value", found[i]);
    }
    if (count == 0)
        programmed = (struct flaw){"AddressNotAssigned", STR("no host serves this Gateway")};
    add_condition(r, conditions, "Accepted", (struct flaw){0});
    add_condition(r, conditions, "Programmed", programmed);
}

/* ---- routes ---- */

static struct flaw parent_flaw(const struct reporting *r, const struct gwapi_parent *p)
{
    static const char *const reasons[] = {
        [PARENT_NO_GATEWAY] = "NoMatchingParent",
        [PARENT_NO_LISTENER] = "NoMatchingParent",
        [PARENT_WRONG_KIND] = "NotAllowedByListeners",
        [PARENT_WRONG_NAMESPACE] = "NotAllowedByListeners",
        [PARENT_NO_COMMON_HOST] = "NoMatchingListenerHostname",
        [PARENT_ACCEPTED] = NULL,
    };
    const struct object *route = r->source->object;
    enum parent_verdict v = verdict_of_parent(r->d, route, p);

    if (r->source->problem.n)
        return (struct flaw){"UnsupportedValue", r->source->problem};
    if (r->source->is_left_out)
        return (struct flaw){"UnsupportedValue", STR(LEFT_OUT_REASON)};
    if (r->source->full_host.n)
        return (struct flaw){"UnsupportedValue", STR("the rules of its host would be too large")};
    if (gwapi_parent_is_service(p) &&
        !r->facts->has_service(r->facts->arg, verdict_parent_host(r->d, route, p, r->a),
                               route->meta.ns))
        v = PARENT_NO_GATEWAY;
    return (struct flaw){reasons[v], verdict_text(v, route, p, r->a)};
}

struct resolving {
    const struct reporting *r;
    bool in_mesh;
    struct flaw first;
};

static void resolve_backend(void *arg, const struct gwapi_backend *b)
{
    struct resolving *x = arg;
    const struct reporting *r = x->r;
    const struct object *route = r->source->object;
    const struct str host = verdict_backend_host(r->d, route, b, r->a);

    if (x->first.reason)
        return;
    if (!x->in_mesh && !verdict_permits(r->d, route, b))
        x->first = (struct flaw){
            "RefNotPermitted", arena_printf(r->a, "no ReferenceGrant permits %.*s", STR_ARG(host))};
    else if (!r->facts->has_service(r->facts->arg, host, route->meta.ns))
        x->first = (struct flaw){"BackendNotFound",
                                 arena_printf(r->a, "no service is known as %.*s", STR_ARG(host))};
}

static void add_parent(const struct reporting *r, const struct gwapi_parent *p, struct node *to)
{
    struct resolving x = {.r = r, .in_mesh = gwapi_parent_is_service(p)};
    struct node *ref = derived_map(r->a, to, "parentRef"), *conditions;

    derived_text(r->a, ref, "group", p->group.n ? p->group : STR(""));
    derived_text(r->a, ref, "kind", p->kind);
    if (p->ns.n)
        derived_text(r->a, ref, "namespace", p->ns);
    derived_text(r->a, ref, "name", p->name);
    if (p->section_name.n)
        derived_text(r->a, ref, "sectionName", p->section_name);
    if (p->port)
        derived_number(r->a, ref, "port", p->port);
    derived_text(r->a, to, "controllerName", STR(CONTROLLER_NAME));
    verdict_each_backend(r->source->object, resolve_backend, &x);
    conditions = derived_list(r->a, to, "conditions");
    add_condition(r, conditions, "Accepted", parent_flaw(r, p));
    add_condition(r, conditions, "ResolvedRefs", x.first);
}

struct node *derive_status(const struct derivation *d, const struct object_meta *m,
                           const struct derive_facts *facts, struct arena *a)
{
    const struct reporting r = {d, derivation_source(d, m->kind->id, m->ns, m->name), facts, a};
    const struct gwapi_route *route;
    struct node *status, *parents;

    if (!r.source || (m->kind->id != KIND_KUBERNETES_GATEWAY && !kind_is_route(m->kind->id)))
        return NULL;
    status = node_new(a, NODE_MAP);
    if (m->kind->id == KIND_KUBERNETES_GATEWAY) {
        add_gateway(&r, status);
        return status;
    }
    route = r.source->object->spec;
    parents = derived_list(a, status, "parents");
    for (size_t i = 0; i < route->parents_count; i++)
        add_parent(&r, &route->parents[i], derived_map(a, parents, NULL));
    return status;
}
