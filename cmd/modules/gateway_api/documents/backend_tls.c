/* Findings about BackendTLSPolicies, and about the client certificates of Gateways. */
#include "cmd/modules/gateway_api/derive/backend_tls.h"
#include "cmd/modules/gateway_api/derive/references.h"
#include "cmd/modules/gateway_api/documents/parts.h"
#include "mesh/kinds/destination_rule.h"

static void warn_of_flaw(const struct check *c, const struct backend_tls_verdict *v)
{
    WARN_AS(c, FIND_NO_CREDENTIAL, v->flaw.at, "%.*s%s", STR_ARG(v->flaw.message),
            v->fails ? ", so the calls that need it fail" : "")
        ->hint = v->flaw.remedy;
}

/* Of the ports that share a name, the catalog calls all but one NAME-NUMBER. */
static bool is_port_named(struct world *w, const struct known_service *s,
                          const struct service_port *p, struct str name)
{
    size_t namesakes = 0;

    if (str_eq(p->name, name))
        return true;
    if (!str_eq(name, arena_printf(&w->scratch, "%.*s-%u", STR_ARG(p->name), p->number)))
        return false;
    for (size_t i = 0; i < s->port_count; i++)
        namesakes += str_eq(s->ports[i].name, p->name);
    return namesakes > 1;
}

static void check_port(struct world *w, const struct check *c, const struct gwapi_parent *t,
                       const struct known_service *s)
{
    bool has_port = t->section_name.n == 0 || s->port_count == 0;

    for (size_t i = 0; i < s->port_count; i++)
        has_port = has_port || is_port_named(w, s, &s->ports[i], t->section_name);
    if (!has_port)
        UNSAFE(c, FIND_DESTINATION_PORT, check_member(t->node, "sectionName"),
               "%.*s has no port of this name", STR_ARG(s->fqdn))
            ->hint = STR("correct it, or leave it out for all ports");
}

/* An agent that requires mutual TLS refuses other TLS. */
static void check_strict(struct world *w, const struct check *c, const struct gwapi_parent *t,
                         struct str host)
{
    struct client_tls tls = {.node = t->node, .mode = CLIENT_TLS_SIMPLE};
    struct traffic_policy policy = {.tls = &tls};
    struct destination_rule rule = {.host = host, .traffic_policy = &policy};
    const struct finding *last = c->f->last;

    destination_rules_check_strict(w, c, &(struct object){.meta = *c->m, .spec = &rule});
    if (c->f->last != last)
        c->f->last->hint = STR("the mesh encrypts these calls: delete the policy, and give the "
                               "service's port the protocol https; for an Envoy gateway, make the "
                               "port PERMISSIVE instead");
}

static void check_service(struct world *w, const struct check *c, const struct object *o,
                          const struct gwapi_parent *t)
{
    const struct str *hosts = NULL;
    const size_t count = references_hosts(w->index->derivation, o, t, &w->scratch, &hosts);
    struct known_service s;

    if (count == 0 ? !world_is_partial(w) : services_lack(w, hosts[0], c->m->ns))
        WARN_AS(c, FIND_UNKNOWN_HOST, t->node, "there is no %.*s %.*s/%.*s yet", STR_ARG(t->kind),
                STR_ARG(c->m->ns), STR_ARG(t->name));
    if (count == 0)
        return;
    s = services_find(w, hosts[0], c->m->ns);
    check_port(w, c, t, &s);
    check_strict(w, c, t, hosts[0]);
}

/* The Credential of a Gateway's client certificate as "NAMESPACE/NAME", or "none". */
static struct str client_certificate(const struct object *o, struct arena *a)
{
    const struct gwapi_ref *r = ((const struct gwapi_gateway *)o->spec)->tls.backend.certificate;

    return r ? model_service_key(a, r->ns.n ? r->ns : o->meta.ns, r->name) : STR("none");
}

/* Return a Gateway that the host also serves, and that has another client certificate. */
static const struct object *find_neighbour(struct world *w, const struct object *o, struct str host)
{
    const struct str own = client_certificate(o, &w->scratch);
    struct selection s =
        workloads_select(w, (struct workload_query){.roles = ROLE_OF_GATEWAY, .host = host});

    for (const struct known_workload *x; (x = selection_next(&s));) {
        const struct str name = labels_get(&x->labels, STR(GATEWAY_NAME_LABEL));
        const struct object *other =
            name.n ? world_find(w, KIND_KUBERNETES_GATEWAY, x->ns, name) : NULL;

        if (other && !str_eq(client_certificate(other, &w->scratch), own))
            return other;
    }
    return NULL;
}

/* The gateways of a host share its connections to a backend. */
static void check_neighbours(struct world *w, const struct check *c, const struct object *o)
{
    const struct labels labels = {&(struct label){STR(GATEWAY_NAME_LABEL), o->meta.name}, 1};
    struct selection s = workloads_select(
        w, (struct workload_query){.roles = ROLE_OF_GATEWAY, .ns = o->meta.ns, .labels = &labels});

    for (const struct known_workload *x; (x = selection_next(&s));) {
        const struct object *other = x->host.n ? find_neighbour(w, o, x->host) : NULL;

        if (!other)
            continue;
        UNSAFE(c, FIND_SELECTOR_CONFLICT, NULL,
               "the host %.*s also serves the Gateway %.*s/%.*s, whose tls.backend differs, and "
               "would show one certificate for both",
               STR_ARG(x->host), STR_ARG(other->meta.ns), STR_ARG(other->meta.name))
            ->hint =
            STR("give both the same clientCertificateRef, or serve them on separate hosts");
        return;
    }
}

void backend_tls_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct derivation *d = w->index->derivation;
    const struct gwapi_tls_policy *p = o->spec;
    struct backend_tls_verdict v;

    if (!d)
        return;
    v = backend_tls_judge(d, o, c->f->arena);
    if (v.flaw.reason && !world_is_partial(w))
        warn_of_flaw(c, &v);
    if (o->meta.kind->id == KIND_KUBERNETES_GATEWAY)
        check_neighbours(w, c, o);
    if (v.rival)
        WARN_AS(c, FIND_ROUTE_CONFLICT, NULL, "the older %.*s has the same target, and applies",
                STR_ARG(object_label(&w->scratch, &v.rival->meta)));
    for (size_t i = 0; o->meta.kind->id == KIND_BACKEND_TLS_POLICY && i < p->targets_count; i++)
        check_service(w, c, o, &p->targets[i]);
}

void backend_tls_check_change(struct world *w, const struct derivation *before, struct findings *f)
{
    const struct derivation *after = w->index->derivation;
    const struct source *s;

    for (size_t i = 0; (s = derivation_source_at(after, i)); i++) {
        const struct object_meta *m = &s->object->meta;
        const struct object_meta named = {.kind = m->kind, .ns = m->ns, .name = m->name};
        const struct backend_tls_verdict v = backend_tls_judge(after, s->object, &w->scratch);
        struct backend_tls_verdict kept;

        if (!v.fails || world_touched(w, m->kind->id, m->ns, m->name) ||
            backend_tls_judge(before, s->object, &w->scratch).fails)
            continue;
        kept = backend_tls_judge(after, s->object, f->arena);
        warn_of_flaw(&(struct check){&named, f}, &kept);
    }
}
