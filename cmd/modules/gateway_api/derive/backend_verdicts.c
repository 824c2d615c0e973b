/* Which BackendTLSPolicy has a target, and which of its references can be used. */
#include "cmd/modules/gateway_api/derive/backend_tls.h"
#include "cmd/modules/gateway_api/derive/parts.h"
#include "cmd/modules/gateway_api/derive/references.h"
#include "mesh/base/limits.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/service_entry.h"

/* Eight of these and a certificate fit into the derived Credential. */
#define TEXTS_BYTES (LIMIT_OBJECT_BYTES / 10)

/* ---- targets ---- */

static struct str section_key(struct arena *a, struct str target, const struct gwapi_parent *t)
{
    return arena_printf(a, "%.*s %.*s", STR_ARG(target), STR_ARG(t->section_name));
}

/* The host of a Service, or the label of a ServiceEntry. */
static struct str target_key(const struct derivation *d, const struct object *policy,
                             const struct gwapi_parent *t, struct arena *a)
{
    const struct object_meta entry = {
        .kind = kind_get(KIND_SERVICE_ENTRY), .ns = policy->meta.ns, .name = t->name};

    return gwapi_parent_is_entry(t) ? object_label(a, &entry)
                                    : model_fqdn(a, t->name, policy->meta.ns, d->domain);
}

static void index_target(struct derivation *d, const struct source *policy,
                         const struct gwapi_parent *t)
{
    struct arena *a = &d->arena;
    const struct object *entry = references_entry(d, policy->object, t);
    const struct service_entry *e = entry ? entry->spec : NULL;
    const struct str key = target_key(d, policy->object, t, a);
    struct backend_target *target = ARENA_NEW(a, struct backend_target);

    *target = (struct backend_target){policy, t, entry};
    for (size_t i = 0; e && multimap_get(&d->state->targets, key).count == 0 && i < e->hosts_count;
         i++)
        multimap_add(&d->state->targeted_entries, arena_lower(a, e->hosts[i]), target);
    multimap_add(&d->state->targets, key, target);
    multimap_add(&d->state->targets, section_key(a, key, t), target);
}

void backend_tls_index(struct derivation *d)
{
    for (size_t i = 0; i < d->state->translated_count; i++) {
        const struct object *o = d->state->sources[i]->object;
        const struct gwapi_tls_policy *p = o->spec;

        for (size_t k = 0; o->meta.kind->id == KIND_BACKEND_TLS_POLICY && k < p->targets_count; k++)
            index_target(d, d->state->sources[i], &p->targets[k]);
    }
}

static const struct object *find_rival(const struct derivation *d, const struct object *policy,
                                       struct arena *a)
{
    const struct gwapi_tls_policy *p = policy->spec;

    for (size_t i = 0; i < p->targets_count; i++) {
        const struct gwapi_parent *t = &p->targets[i];
        const struct multimap_list all =
            multimap_get(&d->state->targets, section_key(a, target_key(d, policy, t, a), t));
        const struct backend_target *oldest = all.count ? all.items[0] : NULL;

        if (oldest && !str_eq(oldest->policy->object->meta.name, policy->meta.name))
            return oldest->policy->object;
    }
    return NULL;
}

struct multimap_list backend_tls_gateways(const struct derivation *d, const struct object *policy,
                                          struct arena *a)
{
    return multimap_get(&d->state->ancestors, object_label(a, &policy->meta));
}

/* ---- references ---- */

const struct credential *backend_tls_resolve(const struct derivation *d, const struct object *from,
                                             const struct gwapi_ref *r, struct arena *a,
                                             struct backend_tls_flaw *flaw)
{
    const bool is_own = from->meta.kind->id == KIND_KUBERNETES_GATEWAY;
    const char *invalid = is_own ? "InvalidClientCertificateRef" : "InvalidCACertificateRef";
    const struct object *o = references_credential(d, from, r);
    const struct credential *k = o ? o->spec : NULL;
    const struct str ns = verdict_namespace(from, r->ns);
    const struct str name = arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(r->name));

    if (r->group.n > 0 || !str_has_word(is_own ? STR("Secret") : STR("ConfigMap Secret"), r->kind))
        *flaw = (struct backend_tls_flaw){
            is_own ? invalid : "InvalidKind",
            arena_printf(a, "kind \"%.*s\" of the group \"%.*s\" is not supported",
                         STR_ARG(r->kind), STR_ARG(r->group)),
            STR("leave out kind and group, and name a Credential"), r->node};
    else if (!verdict_permits_certificate(d, from, r))
        *flaw = (struct backend_tls_flaw){
            "RefNotPermitted", arena_printf(a, "no ReferenceGrant lends %.*s", STR_ARG(name)),
            STR("apply one in that namespace, from this Gateway to the Secret"), r->node};
    else if (!k || (is_own ? k->certificate.n : k->ca_certificates.n) == 0)
        *flaw = (struct backend_tls_flaw){
            invalid,
            arena_printf(a, "there is no Credential %.*s with %s", STR_ARG(name),
                         is_own ? "certificate and privateKey" : "caCertificates"),
            arena_printf(a, "run weft credential create %.*s -n %.*s %s", STR_ARG(r->name),
                         STR_ARG(ns), is_own ? "--cert FILE --key FILE" : "--ca FILE"),
            r->node};
    else if (backend_tls_bytes(k) > TEXTS_BYTES)
        *flaw = (struct backend_tls_flaw){
            invalid, arena_printf(a, "the Credential %.*s is too large", STR_ARG(name)),
            arena_printf(a, "divide it into several of at most %u KiB", TEXTS_BYTES >> 10),
            r->node};
    else
        return k;
    return NULL;
}

size_t backend_tls_bytes(const struct credential *k)
{
    return k->certificate.n + k->private_key.n + k->ca_certificates.n + k->crl.n;
}

struct backend_tls_verdict backend_tls_judge(const struct derivation *d, const struct object *o,
                                             struct arena *a)
{
    const struct gwapi_gateway *g = o->spec;
    const struct gwapi_tls_policy *p = o->spec;
    struct backend_tls_verdict v = {0};

    if (o->meta.kind->id == KIND_KUBERNETES_GATEWAY && g->tls.backend.certificate)
        v.fails = !backend_tls_resolve(d, o, g->tls.backend.certificate, a, &v.flaw);
    if (o->meta.kind->id != KIND_BACKEND_TLS_POLICY)
        return v;
    v.rival = find_rival(d, o, a);
    v.fails = p->validation->authorities_count > 0;
    for (size_t i = p->validation->authorities_count; i-- > 0;) {
        if (backend_tls_resolve(d, o, &p->validation->authorities[i], a, &v.flaw))
            v.fails = false;
    }
    return v;
}
