#include "cmd/modules/gateway_api/derive/status.h"

#include "cmd/modules/gateway_api/derive/backend_tls.h"
#include "cmd/modules/gateway_api/derive/nodes.h"
#include "cmd/modules/gateway_api/derive/parts.h"
#include "cmd/modules/gateway_api/derive/references.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/gateway.h"

#define CONTROLLER_NAME "weft/gateway"
#define ANCESTORS_SHOWN 16u /* Source: PolicyStatus.ancestors */

struct reporting {
    const struct derivation *d;
    const struct source *source;
    const struct derive_facts *facts;
    struct arena *a;
    struct derive_fault *worst;
};

/* Why a condition does not hold. */
struct flaw {
    const char *reason; /* NULL: it holds */
    struct str message;
    enum derive_grade grade;
};

static struct flaw incomplete(const char *reason, struct str message)
{
    return (struct flaw){reason, message, DERIVE_INCOMPLETE};
}

static void note_fault(const struct reporting *r, enum derive_grade grade, struct str message)
{
    if (grade > r->worst->grade)
        *r->worst = (struct derive_fault){grade, message};
}

static void add_condition(const struct reporting *r, struct node *list, const char *type,
                          struct flaw flaw)
{
    struct node *c = derived_map(r->a, list, NULL);

    derived_text(r->a, c, "type", str_from(type));
    derived_text(r->a, c, "status", flaw.reason ? STR("False") : STR("True"));
    derived_text(r->a, c, "reason", str_from(flaw.reason ? flaw.reason : type));
    derived_text(r->a, c, "message", flaw.reason ? flaw.message : STR(""));
    if (flaw.reason)
        note_fault(r, flaw.grade, flaw.message);
}

/* ---- TLS to backends ---- */

static struct flaw backend_flaw(const struct reporting *r, const struct backend_tls_verdict *v)
{
    const bool is_used = backend_tls_gateways(r->d, r->source->object, r->a).count > 0;

    return (struct flaw){
        v->flaw.reason,
        arena_printf(r->a, "%.*s; %.*s", STR_ARG(v->flaw.message), STR_ARG(v->flaw.remedy)),
        v->fails && is_used ? DERIVE_FAILING : DERIVE_INCOMPLETE};
}

static struct flaw strict_flaw(const struct reporting *r)
{
    const struct gwapi_tls_policy *p = r->source->object->spec;

    for (const struct gwapi_parent *t = p->targets; t < p->targets + p->targets_count; t++) {
        const struct str *hosts = NULL;

        if (references_hosts(r->d, r->source->object, t, r->a, &hosts) > 0 &&
            r->facts->is_strict(r->facts->arg, hosts[0], t->section_name))
            return (struct flaw){"MutualTLSRequired",
                                 arena_printf(r->a,
                                              "%.*s requires the mesh's mutual TLS; delete the "
                                              "policy, or make that port PERMISSIVE",
                                              STR_ARG(hosts[0])),
                                 DERIVE_FAILING};
    }
    return (struct flaw){0};
}

static void add_policy(const struct reporting *r, struct node *list)
{
    const struct backend_tls_verdict v = backend_tls_judge(r->d, r->source->object, r->a);
    const struct multimap_list gateways = backend_tls_gateways(r->d, r->source->object, r->a);
    const struct flaw resolved = backend_flaw(r, &v);
    struct flaw accepted = {v.fails ? "NoValidCACertificate" : NULL, resolved.message,
                            resolved.grade};

    if (v.rival && !v.fails)
        accepted = (struct flaw){"Conflicted",
                                 arena_printf(r->a, "the older policy %.*s has the same target",
                                              STR_ARG(v.rival->meta.name)),
                                 DERIVE_WELL};
    else if (!v.fails)
        accepted = strict_flaw(r);
    for (size_t i = 0; i < MIN(gateways.count, ANCESTORS_SHOWN); i++) {
        const struct object_meta *m = &((const struct source *)gateways.items[i])->object->meta;
        struct node *to = derived_map(r->a, list, NULL),
                    *ref = derived_map(r->a, to, "ancestorRef");

        derived_text(r->a, ref, "group", STR(GWAPI_GROUP));
        derived_text(r->a, ref, "kind", STR("Gateway"));
        derived_text(r->a, ref, "namespace", m->ns);
        derived_text(r->a, ref, "name", m->name);
        derived_text(r->a, to, "controllerName", STR(CONTROLLER_NAME));
        add_condition(r, derived_list(r->a, to, "conditions"), "Accepted", accepted);
        add_condition(r, to->last, "ResolvedRefs", resolved);
    }
}

/* ---- Gateways ---- */

/* Add the hosts of a certificate that can be used to the set `hosts`. */
static struct flaw certificate_flaw(const struct reporting *r, const struct gwapi_ref *ref,
                                    struct map *hosts, bool *is_ordered)
{
    const struct str ns = verdict_namespace(r->source->object, ref->ns);
    const struct credential *c;

    if (!verdict_permits_certificate(r->d, r->source->object, ref))
        return incomplete("RefNotPermitted",
                          arena_printf(r->a, "no ReferenceGrant permits the Credential %.*s/%.*s",
                                       STR_ARG(ns), STR_ARG(ref->name)));
    c = r->facts->credential(r->facts->arg, ns, ref->name);
    if (c && c->certificate.n > 0) {
        struct str rest = r->facts->certificate_hosts(c->certificate, r->a), host;

        while (str_next(&rest, ',', &host))
            map_put(hosts, host, hosts);
        return (struct flaw){0};
    }
    *is_ordered |= c && c->acme;
    return incomplete("InvalidCertificateRef",
                      arena_printf(r->a, "there is no Credential %.*s/%.*s with a certificate",
                                   STR_ARG(ns), STR_ARG(ref->name)));
}

static struct flaw authorities_flaw(const struct reporting *r, const struct gwapi_listener *l)
{
    const struct gwapi_ref *ref = verdict_authorities(r->source->object->spec, l);
    const struct str ns = r->source->object->meta.ns;

    for (size_t i = 0; ref && i < 2; i++) {
        const struct credential *c = r->facts->credential(
            r->facts->arg, ns,
            arena_printf(r->a, "%.*s%s", STR_ARG(ref->name), i ? "-cacert" : ""));

        if (c && c->ca_certificates.n > 0)
            ref = NULL;
    }
    if (!ref)
        return (struct flaw){0};
    return incomplete("InvalidCACertificateRef",
                      arena_printf(r->a, "there is no Credential %.*s/%.*s with authorities",
                                   STR_ARG(ns), STR_ARG(ref->name)));
}

/* Return a host of the listener's routes that is not in the set, or nothing. */
static struct str find_uncovered(const struct reporting *r, size_t index, const struct map *hosts)
{
    for (const struct attachment *t = r->source->listeners[index].attachments; t; t = t->next) {
        struct str parent = t->host, label;

        if (t->is_served && !str_has(t->host, '*') && !map_get(hosts, t->host) &&
            !(str_cut(&parent, '.', &label) &&
              map_get(hosts, arena_printf(r->a, "*.%.*s", STR_ARG(parent)))))
            return t->host;
    }
    return STR_NONE;
}

/* If no certificate is missing, a proxy in front may have the right one, so that is no failure. */
static void check_coverage(const struct reporting *r, size_t index, struct str name,
                           const struct map *hosts, struct flaw missing)
{
    const struct str host = find_uncovered(r, index, hosts);

    if (host.n > 0)
        note_fault(r, missing.reason ? DERIVE_FAILING : DERIVE_INCOMPLETE,
                   arena_printf(r->a, "the listener %.*s has no certificate for %.*s%s%.*s",
                                STR_ARG(name), STR_ARG(host), missing.reason ? ": " : "",
                                STR_ARG(missing.message)));
}

struct listener_flaws {
    struct flaw accepted, programmed, resolved;
};

/* A listener serves with those of its certificates that exist. */
static struct listener_flaws flaws_of_documents(const struct reporting *r, size_t index)
{
    const struct gwapi_gateway *g = r->source->object->spec;
    const struct gwapi_listener *l = &g->listeners[index];
    const struct str problem = r->source->listeners[index].problem;
    struct listener_flaws f = {.resolved = authorities_flaw(r, l)};
    bool has_certificate = verdict_certificate_count(l) == 0;
    bool is_ordered = false; /* by ACME, which reports its own failures */
    struct flaw missing = {.message = STR("")};
    struct map hosts = {0};

    if (problem.n)
        f.accepted = incomplete("UnsupportedValue", problem);
    else if (f.resolved.reason)
        f.accepted = incomplete("NoValidCACertificate", f.resolved.message);
    for (size_t i = 0; i < verdict_certificate_count(l); i++) {
        const struct flaw flaw = certificate_flaw(r, &l->tls->certificates[i], &hosts, &is_ordered);

        has_certificate |= !flaw.reason;
        if (flaw.reason && !missing.reason)
            missing = flaw;
    }
    if (has_certificate && verdict_certificate_count(l) > 0 && !is_ordered)
        check_coverage(r, index, l->name, &hosts, missing);
    map_done(&hosts);
    f.resolved = f.resolved.reason ? f.resolved : missing;
    if (f.accepted.reason || !has_certificate)
        f.programmed =
            incomplete("Invalid", f.accepted.reason ? f.accepted.message : f.resolved.message);
    if (r->source->listeners[index].route_count > 0 && !is_ordered)
        f.programmed.grade = DERIVE_FAILING;
    if (!f.resolved.reason && verdict_unsuitable_kind(l))
        f.resolved =
            (struct flaw){.reason = "InvalidRouteKinds",
                          .message = STR("allowedRoutes.kinds has a kind for another protocol")};
    return f;
}

static void add_flaws_of_hosts(struct listening l, struct listener_flaws *f)
{
    switch (l.state) {
    case LISTENING_NO_HOST:
        f->programmed = incomplete("Pending", l.why);
        break;
    case LISTENING_AWAY:
    case LISTENING_BEHIND:
        f->programmed = (struct flaw){"Pending", l.why, DERIVE_FAILING};
        break;
    case LISTENING_LEFT_OUT:
        f->accepted = (struct flaw){"UnsupportedValue", l.why, DERIVE_FAILING};
        f->programmed = (struct flaw){"Invalid", l.why, DERIVE_FAILING};
        break;
    case LISTENING_NO_PORT:
        f->accepted = (struct flaw){"PortUnavailable", l.why, DERIVE_FAILING};
        f->programmed = (struct flaw){"Invalid", l.why, DERIVE_FAILING};
        break;
    case LISTENING_PENDING:
        f->programmed = (struct flaw){"Pending", l.why, DERIVE_WELL};
        break;
    case LISTENING_OPEN:
        break;
    }
}

/* `port` has what the listeners share. Returns why the listener does not program its Gateway. */
static struct flaw add_listener(const struct reporting *r, size_t index, struct listening_port port,
                                struct node *to)
{
    const struct gwapi_gateway *g = r->source->object->spec;
    const struct gwapi_listener *l = &g->listeners[index];
    const struct listener_state *state = &r->source->listeners[index];
    struct listener_flaws f = flaws_of_documents(r, index);
    struct listening hosts = {.state = LISTENING_OPEN};
    struct node *list;

    port.number = l->port;
    port.derived = state->gateways;
    if (!f.programmed.reason)
        hosts = r->facts->listening(r->facts->arg, &port);
    add_flaws_of_hosts(hosts, &f);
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
    add_condition(r, list, "Accepted", f.accepted);
    add_condition(r, list, "Programmed", f.programmed);
    add_condition(r, list, "ResolvedRefs", f.resolved);
    if (hosts.state == LISTENING_NO_PORT && port.bind.n > 0)
        f.programmed.reason = "AddressNotUsable";
    return f.programmed;
}

/* A Gateway of Istio that selects the same hosts. A listener may have no derived one. */
static const struct object *selecting_gateway(const struct object_meta *m, struct arena *a)
{
    struct label *labels = ARENA_ARRAY(a, 2, struct label);
    struct gateway *spec = ARENA_NEW(a, struct gateway);
    struct object *o = ARENA_NEW(a, struct object);

    labels[0] = (struct label){STR(GATEWAY_NAME_LABEL), m->name};
    labels[1] = (struct label){STR(GATEWAY_SCOPE_ANNOTATION), STR(GATEWAY_SCOPE_NAMESPACE)};
    spec->selector = (struct labels){&labels[0], 1};
    o->meta = (struct object_meta){.kind = kind_get(KIND_GATEWAY),
                                   .ns = m->ns,
                                   .name = m->name,
                                   .annotations = {&labels[1], 1}};
    o->spec = spec;
    return o;
}

/* A Gateway is programmed if at least one listener is. */
static void add_gateway(const struct reporting *r, struct node *to)
{
    const struct object_meta *m = &r->source->object->meta;
    const struct gwapi_gateway *g = r->source->object->spec;
    struct listening_port port = {.gateway = selecting_gateway(m, r->a),
                                  .bind = g->addresses_count > 0 ? g->addresses[0].value : STR_NONE,
                                  .revision = m->revision};
    struct node *conditions = derived_list(r->a, to, "conditions");
    struct node *addresses = derived_list(r->a, to, "addresses");
    struct node *listeners = derived_list(r->a, to, "listeners");
    struct flaw programmed = {0};
    struct str *found;
    size_t count = r->facts->addresses(r->facts->arg, port.gateway, &found);

    for (size_t i = 0; i < g->listeners_count; i++) {
        const struct flaw flaw = add_listener(r, i, port, derived_map(r->a, listeners, NULL));

        if (i == 0 || !flaw.reason)
            programmed = flaw;
    }
    if (count == 0)
        programmed = incomplete("AddressNotAssigned", STR("no connected host serves this Gateway"));
    if (count > 0 && port.bind.n > 0) {
        found = &port.bind;
        count = !programmed.reason;
    }
    for (size_t i = 0; i < count; i++) {
        derived_text(r->a, derived_map(r->a, addresses, NULL), "type", STR("IPAddress"));
        derived_text(r->a, addresses->last, "value", found[i]);
    }
    add_condition(r, conditions, "Accepted", (struct flaw){0});
    add_condition(r, conditions, "Programmed", programmed);
    if (g->tls.backend.certificate) {
        const struct backend_tls_verdict v = backend_tls_judge(r->d, r->source->object, r->a);

        add_condition(r, conditions, "ResolvedRefs", backend_flaw(r, &v));
    }
}

/* ---- routes ---- */

static struct flaw service_flaw(const struct reporting *r, struct str host, uint32_t port)
{
    const struct str ns = r->source->object->meta.ns;

    if (r->facts->has_service(r->facts->arg, host, ns, port))
        return (struct flaw){0};
    if (!r->facts->has_service(r->facts->arg, host, ns, 0))
        return incomplete("BackendNotFound",
                          arena_printf(r->a, "no service is known as %.*s", STR_ARG(host)));
    return (struct flaw){"BackendNotFound",
                         arena_printf(r->a, "%.*s has no port %u", STR_ARG(host), port),
                         DERIVE_FAILING};
}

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
    const enum parent_verdict v = verdict_of_parent(r->d, route, p);

    if (r->source->problem.n)
        return incomplete("UnsupportedValue", r->source->problem);
    if (r->source->is_left_out) /* weft status has a problem of its own for these */
        return (struct flaw){.reason = "UnsupportedValue", .message = STR(LEFT_OUT_REASON)};
    if (r->source->full_host.n)
        return incomplete("UnsupportedValue", STR("the rules of its host would be too large"));
    if (gwapi_parent_is_service(p) && verdict_parent_host(r->d, route, p, r->a).n == 0)
        return incomplete("NoMatchingParent", verdict_text(PARENT_NO_GATEWAY, route, p, r->a));
    if (gwapi_parent_is_service(p)) {
        const struct flaw flaw =
            service_flaw(r, verdict_parent_host(r->d, route, p, r->a), p->port);

        if (flaw.reason)
            return incomplete("NoMatchingParent", flaw.message);
    }
    return incomplete(reasons[v], verdict_text(v, route, p, r->a));
}

struct resolving {
    const struct reporting *r;
    bool in_mesh;
    struct flaw worst;
};

static void resolve_backend(void *arg, const struct gwapi_backend *b)
{
    struct resolving *x = arg;
    const struct reporting *r = x->r;
    const struct object *route = r->source->object;
    const struct str host = verdict_backend_host(r->d, route, b, r->a);
    struct flaw flaw;

    if (!x->in_mesh && !verdict_permits(r->d, route, b))
        flaw = incomplete("RefNotPermitted",
                          arena_printf(r->a, "no ReferenceGrant permits %.*s", STR_ARG(host)));
    else
        flaw = service_flaw(r, host, b->port);
    if (b->weight == 0) /* also a mirror: no response depends on it */
        flaw.grade = DERIVE_INCOMPLETE;
    if (flaw.reason && flaw.grade > x->worst.grade)
        x->worst = flaw;
}

static void add_parent(const struct reporting *r, const struct gwapi_parent *p, struct node *to)
{
    const struct flaw accepted = parent_flaw(r, p);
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
    if (accepted.reason) /* then no request fails for a backend */
        x.worst.grade = DERIVE_INCOMPLETE;
    conditions = derived_list(r->a, to, "conditions");
    add_condition(r, conditions, "Accepted", accepted);
    add_condition(r, conditions, "ResolvedRefs", x.worst);
}

static struct node *report(const struct derivation *d, const struct object_meta *m,
                           const struct derive_facts *facts, struct arena *a,
                           struct derive_fault *worst)
{
    const struct reporting r = {d, derivation_source(d, m->kind->id, m->ns, m->name), facts, a,
                                worst};
    const enum kind_id kind = m->kind->id;
    struct node *status;

    if (!r.source || !m->kind->is_translated || kind == KIND_REFERENCE_GRANT)
        return NULL;
    status = node_new(a, NODE_MAP);
    if (kind == KIND_KUBERNETES_GATEWAY) {
        add_gateway(&r, status);
    } else if (kind == KIND_GATEWAY_CLASS) {
        add_condition(&r, derived_list(a, status, "conditions"), "Accepted", (struct flaw){0});
    } else if (kind == KIND_BACKEND_TLS_POLICY) {
        add_policy(&r, derived_list(a, status, "ancestors"));
    } else {
        const struct gwapi_route *route = r.source->object->spec;
        struct node *parents = derived_list(a, status, "parents");

        for (size_t i = 0; i < route->parents_count; i++)
            add_parent(&r, &route->parents[i], derived_map(a, parents, NULL));
    }
    return status;
}

struct node *derive_status(const struct derivation *d, const struct object_meta *m,
                           const struct derive_facts *facts, struct arena *a)
{
    return report(d, m, facts, a, &(struct derive_fault){0});
}

struct derive_fault derive_status_fault(const struct derivation *d, const struct object_meta *m,
                                        const struct derive_facts *facts, struct arena *a)
{
    struct derive_fault worst = {0};

    (void)report(d, m, facts, a, &worst);
    return worst;
}
