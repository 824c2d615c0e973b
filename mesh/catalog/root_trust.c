#include "mesh/catalog/root_trust.h"

#include "mesh/expr/url.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/request_authentication.h"

bool root_trust_has_floor(const struct root_documents *d, struct str ns)
{
    bool has = false;

    for (size_t i = 0; i < d->count && !has; i++)
        has = peer_authentication_is_floor_of(d->objects[i], d->root_namespace, ns);
    return has;
}

static const void *root_spec(const struct root_documents *d, size_t i, enum kind_id kind)
{
    const struct object *o = d->objects[i];

    return o->meta.kind->id == kind && str_eq(o->meta.ns, d->root_namespace) ? o->spec : NULL;
}

/* ---- hosts ---- */

struct host_list {
    const struct root_documents *documents;
    const struct object *document;
    struct arena *arena;
    struct map *hosts;
};

/* NAME.NAMESPACE.svc.DOMAIN belongs to that namespace, and any other name to `ns`. */
static void add_host(const struct host_list *l, struct str host, struct str ns)
{
    struct trusted_host *h = ARENA_NEW(l->arena, struct trusted_host);
    struct str key = arena_lower(l->arena, host), rest = key, name, home;

    if (str_cut(&rest, '.', &name) && str_cut(&rest, '.', &home) &&
        str_eq(rest, arena_printf(l->arena, "svc.%.*s", STR_ARG(l->documents->domain))))
        ns = home;
    *h = (struct trusted_host){l->document, ns};
    map_put(l->hosts, key, h);
}

/* The name is NAMESPACE/HOST, or HOST alone. */
static void add_provider(const struct host_list *l, struct str name)
{
    struct str ns = l->documents->root_namespace;

    (void)str_cut(&name, '/', &ns);
    add_host(l, model_fqdn(l->arena, name, ns, l->documents->domain), ns);
}

static void add_providers(const struct host_list *l, const struct extension_provider *p)
{
    const struct ext_authz *authorizer = p->authz_http ? p->authz_http : p->authz_grpc;
    const struct collector *collector = p->zipkin ? p->zipkin : p->otel ? p->otel : p->otel_log;

    if (authorizer)
        add_provider(l, authorizer->service);
    if (collector)
        add_provider(l, collector->service);
}

/* Without a jwksUri, the keys are discovered at the issuer. */
static struct str keys_uri(const struct jwt_rule *r)
{
    return r->jwks_uri.n ? r->jwks_uri : r->jwks_uri_alias.n ? r->jwks_uri_alias : r->issuer;
}

/* A URL may name a service as NAME.NAMESPACE, with or without ".svc" or ".mesh". */
static void add_key_set(const struct host_list *l, const struct jwt_rule *r)
{
    const struct root_documents *d = l->documents;
    struct str rest, name, ns;
    struct err ignored;
    struct url u;

    if (r->jwks.n > 0 || url_parse(keys_uri(r), &u, &ignored) || u.host.n == 0)
        return;
    add_host(l, u.host, d->root_namespace);
    rest = u.host;
    if (str_cut(&rest, '.', &name) && str_next(&rest, '.', &ns) &&
        (rest.n == 0 || str_eq(rest, STR("svc")) || str_eq(rest, STR("mesh"))))
        add_host(l, model_fqdn(l->arena, name, ns, d->domain), ns);
}

void root_trust_list_hosts(const struct root_documents *d, struct arena *a, struct map *out)
{
    for (size_t i = 0; i < d->count; i++) {
        const struct request_authentication *p = root_spec(d, i, KIND_REQUEST_AUTHENTICATION);
        const struct mesh_config *m = root_spec(d, i, KIND_MESH_CONFIG);
        const struct host_list l = {d, d->objects[i], a, out};

        for (size_t k = 0; m && k < m->providers_count; k++)
            add_providers(&l, &m->providers[k]);
        for (size_t k = 0; p && k < p->rules_count; k++)
            add_key_set(&l, &p->rules[k]);
    }
}

/* ---- issuers ---- */

/* A principal is ISSUER/SUBJECT, and both may contain slashes. */
static bool shares_principals(struct str a, struct str b)
{
    struct str shorter = a.n < b.n ? a : b, longer = a.n < b.n ? b : a;

    return str_starts(longer, shorter) && (a.n == b.n || longer.p[shorter.n] == '/');
}

static struct str authorities_of(const struct object *o)
{
    return labels_get(&o->meta.annotations, STR(JWKS_AUTHORITIES_ANNOTATION));
}

static bool has_same_keys(const struct object *a, const struct jwt_rule *x, const struct object *b,
                          const struct jwt_rule *y)
{
    if (x->jwks.n > 0 || y->jwks.n > 0)
        return str_eq(x->jwks, y->jwks);
    return str_eq(keys_uri(x), keys_uri(y)) && str_eq(authorities_of(a), authorities_of(b));
}

const struct object *root_trust_find_issuer(const struct root_documents *d, const struct object *o,
                                            const struct jwt_rule *rule)
{
    const struct object *found = NULL;

    for (size_t i = 0; i < d->count && !str_eq(o->meta.ns, d->root_namespace); i++) {
        const struct request_authentication *p = root_spec(d, i, KIND_REQUEST_AUTHENTICATION);

        for (size_t k = 0; p && k < p->rules_count; k++) {
            if (!shares_principals(p->rules[k].issuer, rule->issuer))
                continue;
            if (has_same_keys(d->objects[i], &p->rules[k], o, rule))
                return NULL;
            found = d->objects[i];
        }
    }
    return found;
}
