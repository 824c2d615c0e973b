/* The DestinationRules and Credentials of BackendTLSPolicies. */
#include "cmd/modules/gateway_api/derive/backend_tls.h"

#include "cmd/modules/gateway_api/derive/nodes.h"
#include "cmd/modules/gateway_api/derive/parts.h"
#include "cmd/modules/gateway_api/derive/references.h"
#include "mesh/format/json.h"
#include "mesh/kinds/borrowed_rules.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/destination_rule.h"

#define WEIGHT_OF_RULE 4096.0

/* One pass over the backends of the routes, which either weighs the documents or derives them. */
struct backend_pass {
    struct derivation *d;
    struct deriving *x; /* NULL: it weighs */
    struct source *route;
    struct source *gateway;
    struct map seen;
    struct arena scratch; /* for one parent of one route */
};

static bool is_first(struct backend_pass *p, struct str what)
{
    const struct object_meta *m = &p->gateway->object->meta;

    return !map_put(&p->seen,
                    arena_printf(&p->scratch, "%.*s/%.*s %.*s", STR_ARG(m->ns), STR_ARG(m->name),
                                 STR_ARG(what)),
                    p);
}

/* ---- documents ---- */

static const struct gwapi_server_check *check_of(const struct backend_target *t)
{
    return ((const struct gwapi_tls_policy *)t->policy->object->spec)->validation;
}

static struct str name_for(struct backend_pass *p, struct str what)
{
    const struct str parts[] = {p->gateway->object->meta.name, STR(" "), what};

    return decoded_name(parts, COUNT(parts), &p->scratch);
}

static void add_document(struct backend_pass *p, const struct source *policy, struct node *root)
{
    const struct host origin = {.name = policy->object->meta.name, .policy = policy};
    uint8_t digest[HASH_BYTES];
    struct decoded *c;

    key_begin(p->x, "");
    json_write(root, 0, &p->x->key);
    hash_sha256(buf_str(&p->x->key), digest);
    key_begin(p->x, "backend");
    key_number(p->x, policy->created_ms);
    key_text(p->x, (struct str){(const char *)digest, sizeof(digest)});
    c = decoded_find(p->x);
    if (!c)
        c = decoded_add(p->x, root, policy->created_ms, &p->scratch);
    hosts_add_output(p->x, c, arena_copy(&p->d->arena, &origin, sizeof(origin)));
}

static void append_text(struct arena *a, struct node *spec, const char *key, struct str text)
{
    struct node *n = node_get(spec, str_from(key));

    if (text.n > 0 && n)
        n->text = arena_printf(a, "%.*s\n%.*s", STR_ARG(n->text), STR_ARG(text));
    else if (text.n > 0)
        derived_text(a, spec, key, text);
}

static void add_texts(struct backend_pass *p, const struct credential *k, bool is_own,
                      struct node *spec)
{
    if (!p->x) {
        p->route->excess += (double)backend_tls_bytes(k);
    } else if (is_own) {
        append_text(&p->scratch, spec, "certificate", k->certificate);
        append_text(&p->scratch, spec, "privateKey", k->private_key);
    } else {
        append_text(&p->scratch, spec, "caCertificates", k->ca_certificates);
        append_text(&p->scratch, spec, "crl", k->crl);
    }
}

static void add_credential(struct backend_pass *p, const struct backend_target *t, struct str name)
{
    const struct object *gateway = p->gateway->object, *policy = t->policy->object;
    const struct gwapi_gateway *g = gateway->spec;
    const struct gwapi_server_check *v = check_of(t);
    const struct gwapi_ref *own = g->tls.backend.certificate;
    struct arena *a = &p->scratch;
    struct node *root = derived_document(a, NULL, "Credential", gateway->meta.ns, name);
    struct node *spec = node_get(root, STR("spec"));
    struct backend_tls_flaw ignored;
    const struct credential *k = own ? backend_tls_resolve(p->d, gateway, own, a, &ignored) : NULL;

    if ((own && !k) || backend_tls_judge(p->d, policy, a).fails)
        return;
    node_get(root, STR("apiVersion"))->text = kind_api_version(kind_get(KIND_CREDENTIAL), a);
    if (k)
        add_texts(p, k, true, spec);
    for (size_t i = 0; i < v->authorities_count; i++) {
        k = backend_tls_resolve(p->d, policy, &v->authorities[i], a, &ignored);
        if (k)
            add_texts(p, k, false, spec);
    }
    if (p->x)
        add_document(p, t->policy, root);
}

/* Policies with the same authorities share it. Returns nothing if the rule needs none. */
static struct str credential_for(struct backend_pass *p, const struct backend_target *t)
{
    const struct gwapi_gateway *g = p->gateway->object->spec;
    const struct gwapi_server_check *v = check_of(t);
    struct str key = t->policy->object->meta.ns, name;

    if (v->authorities_count == 0 && !g->tls.backend.certificate)
        return STR_NONE;
    for (size_t i = 0; i < v->authorities_count; i++) {
        const struct gwapi_ref *r = &v->authorities[i];

        key = arena_printf(&p->scratch, "%.*s %.*s/%.*s/%.*s", STR_ARG(key), STR_ARG(r->group),
                           STR_ARG(r->kind), STR_ARG(r->name));
    }
    name = name_for(p, key);
    if (is_first(p, name))
        add_credential(p, t, name);
    return name;
}

static void add_settings(struct arena *a, const struct gwapi_server_check *v, struct node *tls)
{
    struct node *names = derived_list(a, tls, "subjectAltNames");

    derived_text(a, tls, "sni", v->hostname);
    if (v->names_count == 0)
        derived_text(a, names, NULL, v->hostname);
    for (size_t i = 0; i < v->names_count; i++)
        derived_text(a, names, NULL, v->names[i].uri.n ? v->names[i].uri : v->names[i].hostname);
}

static void add_rule(struct backend_pass *p, const struct backend_target *t, struct str host,
                     struct str name)
{
    const struct object *gateway = p->gateway->object;
    const struct gwapi_gateway *g = gateway->spec;
    const struct str credential = credential_for(p, t), port = t->ref->section_name;
    struct arena *a = &p->scratch;
    struct node *root = derived_document(a, NULL, "DestinationRule", gateway->meta.ns, name);
    struct node *spec = node_get(root, STR("spec"));
    struct node *tls = derived_map(a, derived_map(a, spec, "trafficPolicy"), "tls");

    derived_text(a, derived_map(a, node_get(root, STR("metadata")), "annotations"),
                 BACKEND_TLS_ANNOTATION, port.n ? port : STR("*"));
    derived_text(a, spec, "host", host);
    derived_text(a, derived_map(a, derived_map(a, spec, "workloadSelector"), "matchLabels"),
                 GATEWAY_NAME_LABEL, gateway->meta.name);
    derived_text(a, derived_list(a, spec, "exportTo"), NULL, STR("."));
    derived_text(a, tls, "mode", g->tls.backend.certificate ? STR("MUTUAL") : STR("SIMPLE"));
    if (credential.n > 0)
        derived_text(a, tls, "credentialName", credential);
    add_settings(a, check_of(t), tls);
    add_document(p, t->policy, root);
}

/* ---- the backends of routes ---- */

static void note_ancestor(struct backend_pass *p, struct str policy)
{
    const struct str gateway = object_label(&p->scratch, &p->gateway->object->meta);

    multimap_add(&p->d->state->ancestors, policy, p->gateway);
    if (is_first(p, gateway))
        multimap_add(&p->d->state->ancestors, gateway, p->gateway);
}

/* The oldest target comes first, and so gets the rule. */
static void add_targets(struct backend_pass *p, struct str key, struct str host)
{
    const struct multimap_list targets = multimap_get(&p->d->state->targets, key);
    struct arena *a = &p->scratch;

    for (size_t i = 0; i < targets.count; i++) {
        const struct backend_target *t = targets.items[i];
        const struct str policy = object_label(a, &t->policy->object->meta);
        const struct str name =
            name_for(p, arena_printf(a, "%.*s:%.*s", STR_ARG(host), STR_ARG(t->ref->section_name)));

        if (!p->x) {
            p->route->excess += WEIGHT_OF_RULE;
            (void)credential_for(p, t); /* for its weight */
            continue;
        }
        if (is_first(p, policy))
            note_ancestor(p, policy);
        if (is_first(p, name))
            add_rule(p, t, host, name);
    }
}

/* A Service without a policy takes those of the service whose DestinationRules it takes. */
static struct str target_of(struct backend_pass *p, const struct gwapi_backend *b, struct str host)
{
    const struct object *service = references_service(p->d, p->route->object, b);
    const struct str lender = borrowed_rules_lender(service);

    if (lender.n == 0 || multimap_get(&p->d->state->targets, host).count > 0)
        return host;
    return model_fqdn(&p->scratch, lender, service->meta.ns, p->d->domain);
}

static void add_backend(void *arg, const struct gwapi_backend *b)
{
    struct backend_pass *p = arg;
    struct arena *a = &p->scratch;
    const struct str host =
        model_fqdn(a, verdict_backend_host(p->d, p->route->object, b, a), STR_NONE, p->d->domain);
    const struct multimap_list entries = multimap_get(&p->d->state->targeted_entries, host);
    const struct str target = target_of(p, b, host);

    if (entries.count + multimap_get(&p->d->state->targets, target).count == 0 ||
        !verdict_permits(p->d, p->route->object, b) || !is_first(p, host))
        return;
    add_targets(p, target, host);
    for (size_t i = 0; i < entries.count; i++) {
        const struct object *entry = ((const struct backend_target *)entries.items[i])->entry;

        if (references_is_exported(entry, p->gateway->object->meta.ns))
            add_targets(p, object_label(a, &entry->meta), host);
    }
}

/* A connection that is passed through has the TLS of its client. */
static bool is_terminated(const struct backend_pass *p, const struct gwapi_parent *parent)
{
    const struct gwapi_listener *l;

    for (size_t i = 0; (l = listener_at(p->gateway, i)); i++) {
        if ((!l->tls || l->tls->mode == GWAPI_TERMINATE) &&
            listener_verdict(p->d, p->gateway->object, l, p->route->object, parent) ==
                PARENT_ACCEPTED)
            return true;
    }
    return false;
}

static void run_pass(struct derivation *d, struct deriving *x)
{
    struct backend_pass p = {.d = d, .x = x};

    for (size_t i = 0; d->state->targets.lists.count > 0 && i < d->state->translated_count; i++) {
        const struct object *o = d->state->sources[i]->object;
        const struct gwapi_route *r = kind_is_route(o->meta.kind->id) ? o->spec : NULL;

        p.route = d->state->sources[i];
        for (size_t k = 0; r && !p.route->is_left_out && k < r->parents_count; k++) {
            p.gateway = (struct source *)(uintptr_t)parent_gateway(d, o, &r->parents[k]);
            if (p.gateway && is_terminated(&p, &r->parents[k]))
                verdict_each_backend(o, add_backend, &p);
            arena_done(&p.scratch);
        }
    }
    map_done(&p.seen);
}

void backend_tls_weigh(struct derivation *d)
{
    run_pass(d, NULL);
}

void backend_tls_collect(struct deriving *x)
{
    run_pass(x->d, x);
}
