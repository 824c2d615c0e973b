#include "cmd/server/hosts/name_mentions.h"

#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/root_trust.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/trust_domains.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/snapshot/policy.h"

#define SPIFFE "spiffe://"

/* The values of the maps are the names of documents, as C strings. */
struct name_mentions {
    struct arena arena;
    struct str trust_domain;
    struct map principals, prefixes, suffixes; /* of TRUST-DOMAIN/ns/NAMESPACE/sa/NAME */
    struct map namespace_globs;
    struct map addressed; /* by principal too */
};

struct reading {
    struct name_mentions *m;
    struct arena *a; /* for this reading only */
    struct str domain;
    const struct mesh_config *mesh; /* may be NULL */
    const struct object *document;
    char *label; /* of the document; made on first use */
};

static struct str principal_of(const struct name_mentions *m, struct str ns, struct str name,
                               struct arena *a)
{
    return arena_printf(a, "%.*s/ns/%.*s/sa/%.*s", STR_ARG(m->trust_domain), STR_ARG(ns),
                        STR_ARG(name));
}

static void begin_document(struct reading *r, const struct object *o)
{
    r->document = o;
    r->label = NULL;
}

static void add(struct reading *r, struct map *to, struct str key)
{
    if (map_get(to, key))
        return;
    if (!r->label) {
        const struct str label = object_label(r->a, &r->document->meta);

        r->label = arena_alloc(&r->m->arena, label.n + 1);
        str_fit(r->label, label.n + 1, label);
    }
    map_put(to, key, r->label);
}

/* Other hosts than NAME.NAMESPACE.svc.DOMAIN cannot be registered. */
static void add_host(struct reading *r, struct map *to, struct str host)
{
    struct str rest = arena_lower(r->a, model_fqdn(r->a, host, r->document->meta.ns, r->domain));
    struct str name, ns, svc;

    if (str_cut(&rest, '.', &name) && str_cut(&rest, '.', &ns) && str_cut(&rest, '.', &svc) &&
        str_eq(svc, STR("svc")) && str_eq_nocase(rest, r->domain))
        add(r, to, principal_of(r->m, ns, name, r->a));
}

/* ---- callers ---- */

static void trust_pattern(struct reading *r, struct str text)
{
    struct name_mentions *m = r->m;
    const struct str start = str_sub(text, 0, text.n - 1);

    if (text.n < 2)
        return;
    if (text.p[0] == '*')
        add(r, &m->suffixes, str_sub(text, 1, text.n));
    else if (!str_ends(text, STR("*")))
        add(r, &m->principals, text);
    else if (!str_starts(principal_of(m, STR("default"), STR("host-"), r->a), start))
        add(r, &m->prefixes, start);
}

/* It also matches under the other names of the mesh's trust domain. */
static void trust_principal(struct reading *r, struct str text)
{
    struct str rest = text, domain;

    trust_pattern(r, text);
    if (str_cut(&rest, '/', &domain) && trust_domain_is_own(r->mesh, r->m->trust_domain, domain))
        trust_pattern(r,
                      arena_printf(r->a, "%.*s/%.*s", STR_ARG(r->m->trust_domain), STR_ARG(rest)));
}

/* In a certificate, or in a JWT that the mesh has signed. */
static void trust_uri(struct reading *r, struct str text)
{
    size_t at;

    if (str_find(text, STR(SPIFFE), &at))
        trust_principal(r, str_sub(text, at + STR(SPIFFE).n, text.n));
}

static bool has_glob(struct str glob, struct str ns)
{
    return pattern_has(&(struct pattern){.kind = PATTERN_GLOB, .text = glob}, ns, false);
}

static void trust_namespace(struct reading *r, struct str text)
{
    if (has_glob(text, STR("default")))
        return;
    if (str_has(text, '*'))
        add(r, &r->m->namespace_globs, text);
    else
        add(r, &r->m->prefixes, principal_of(r->m, text, STR(""), r->a));
}

static void trust_account(struct reading *r, struct str text)
{
    struct str ns = r->document->meta.ns;

    (void)str_cut(&text, '/', &ns); /* the namespace is optional */
    add(r, &r->m->principals, principal_of(r->m, ns, text, r->a));
}

static void trust_values(struct reading *r, enum attribute a, const struct str *values,
                         size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (a == ATTRIBUTE_PEER_PRINCIPAL)
            trust_principal(r, values[i]);
        else if (a == ATTRIBUTE_PEER_NAMESPACE)
            trust_namespace(r, values[i]);
        else if (a == ATTRIBUTE_PEER_ACCOUNT)
            trust_account(r, values[i]);
        else
            trust_uri(r, values[i]);
    }
}

/* An ALLOW rule admits the callers that it lists, and any other rule those that it excepts. */
#define TRUST(r, allows, a, from, member)                                                          \
    trust_values(r, a, (allows) ? (from)->member : (from)->not_##member,                           \
                 (allows) ? (from)->member##_count : (from)->not_##member##_count)

static void read_rule(struct reading *r, const struct authz_rule *rule, bool allows)
{
    struct attribute_ref a;

    for (size_t i = 0; i < rule->from_count; i++) {
        const struct authz_source *s = &rule->from[i].source;

        TRUST(r, allows, ATTRIBUTE_PEER_PRINCIPAL, s, principals);
        TRUST(r, allows, ATTRIBUTE_PEER_NAMESPACE, s, namespaces);
        TRUST(r, allows, ATTRIBUTE_PEER_ACCOUNT, s, service_accounts);
        TRUST(r, allows, ATTRIBUTE_TOKEN_PRINCIPAL, s, request_principals);
    }
    for (size_t i = 0; i < rule->when_count; i++) {
        if (attribute_find(BY_KEY, rule->when[i].key, &a))
            TRUST(r, allows, a.id, &rule->when[i], values);
    }
}

static void read_policy(struct reading *r, const struct authorization_policy *p)
{
    const struct str app = labels_get(&p->target.selector.labels, STR("app"));
    const struct target_ref *t;

    for (size_t i = 0; p->action != AUTHZ_AUDIT && i < p->rules_count; i++)
        read_rule(r, &p->rules[i], p->action == AUTHZ_ALLOW);
    if (app.n > 0)
        add_host(r, &r->m->addressed, app);
    for (size_t i = 0; (t = policy_target_at(&p->target, i)); i++)
        add_host(r, &r->m->addressed, t->name);
}

static void read_gateway(struct reading *r, const struct gateway *g)
{
    for (size_t i = 0; i < g->servers_count; i++) {
        const struct server_tls *tls = g->servers[i].tls;

        for (size_t k = 0; tls && k < tls->subject_alt_names_count; k++)
            trust_uri(r, tls->subject_alt_names[k]);
    }
}

/* ---- destinations ---- */

static void add_destinations(struct reading *r, const struct rule_destination *list, size_t count)
{
    for (size_t i = 0; i < count; i++)
        add_host(r, &r->m->addressed, list[i].destination.host);
}

static void read_virtual_service(struct reading *r, const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *rule = &vs->http[i];

        add_destinations(r, rule->route, rule->route_count);
        if (rule->mirror)
            add_host(r, &r->m->addressed, rule->mirror->host);
        for (size_t k = 0; k < rule->mirrors_count; k++)
            add_host(r, &r->m->addressed, rule->mirrors[k].destination.host);
    }
    for (size_t i = 0; i < vs->tls_count; i++)
        add_destinations(r, vs->tls[i].route, vs->tls[i].route_count);
    for (size_t i = 0; i < vs->tcp_count; i++)
        add_destinations(r, vs->tcp[i].route, vs->tcp[i].route_count);
}

static void read_route(struct reading *r, const struct route_reference *to)
{
    for (; to; to = to->next) {
        const bool is_host = str_eq(to->kind, STR("Hostname"));

        if (to->role != ROUTE_PARENT)
            add_host(r, &r->m->addressed,
                     is_host ? to->name : model_fqdn(r->a, to->name, to->ns, r->domain));
    }
}

/* ---- all documents ---- */

static void read_document(struct reading *r, const struct object *o)
{
    const enum kind_id kind = o->meta.kind->id;

    begin_document(r, o);
    if (kind == KIND_AUTHORIZATION_POLICY)
        read_policy(r, o->spec);
    else if (kind == KIND_GATEWAY)
        read_gateway(r, o->spec);
    else if (kind == KIND_VIRTUAL_SERVICE)
        read_virtual_service(r, o->spec);
    else if (o->meta.kind->route)
        read_route(r, o->meta.kind->route->references(o, r->a));
}

static void read_trusted_hosts(struct reading *r, const struct root_documents *root)
{
    const struct map_entry *e;
    struct map hosts = {0};

    root_trust_list_hosts(root, r->a, &hosts);
    for (size_t i = 0; (e = map_each(&hosts, &i));) {
        begin_document(r, ((const struct trusted_host *)e->value)->document);
        add_host(r, &r->m->principals, e->key);
    }
    map_done(&hosts);
}

struct name_mentions *name_mentions_new(const struct server_state *s)
{
    struct name_mentions *m = MEM_NEW(struct name_mentions);
    struct root_documents root = {.root_namespace = str_from(s->settings.root_namespace),
                                  .domain = str_from(s->settings.domain)};
    const struct object *mesh = validate_index_find(
        publish_index(s->publish), &(struct object_meta){.kind = kind_get(KIND_MESH_CONFIG),
                                                         .ns = root.root_namespace,
                                                         .name = STR(MESH_CONFIG_NAME)});
    struct arena a;
    struct reading r = {.m = m, .a = &a, .domain = root.domain, .mesh = mesh ? mesh->spec : NULL};

    arena_init(&a);
    arena_init(&m->arena);
    m->trust_domain = arena_str(&m->arena, str_from(s->settings.trust_domain));
    root.objects = publish_objects(s->publish, &root.count);
    for (size_t i = 0; i < root.count; i++) {
        read_document(&r, root.objects[i]);
        arena_done(&a);
    }
    read_trusted_hosts(&r, &root);
    arena_done(&a);
    return m;
}

void name_mentions_free(struct name_mentions *m)
{
    if (!m)
        return;
    map_done(&m->principals);
    map_done(&m->prefixes);
    map_done(&m->suffixes);
    map_done(&m->namespace_globs);
    map_done(&m->addressed);
    arena_done(&m->arena);
    mem_free(m);
}

/* ---- questions ---- */

static const char *find_glob(const struct name_mentions *m, struct str ns)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&m->namespace_globs, &i));) {
        if (has_glob(e->key, ns))
            return e->value;
    }
    return NULL;
}

struct str name_mentions_trusting(const struct name_mentions *m, struct str ns, struct str name,
                                  bool is_in_namespace)
{
    const char *label;
    struct str text;
    struct arena a;

    arena_init(&a);
    text = principal_of(m, ns, name, &a);
    label = map_get(&m->principals, text);
    for (size_t n = text.n; !label && n > (is_in_namespace ? text.n - name.n : 0); n--)
        label = map_get(&m->prefixes, str_sub(text, 0, n));
    for (size_t i = 0; !label && i < text.n; i++)
        label = map_get(&m->suffixes, str_sub(text, i, text.n));
    arena_done(&a);
    return str_from(label || is_in_namespace ? label : find_glob(m, ns));
}

struct str name_mentions_addressing(const struct name_mentions *m, struct str ns, struct str name)
{
    const char *label;
    struct arena a;

    arena_init(&a);
    label = map_get(&m->addressed, principal_of(m, ns, name, &a));
    arena_done(&a);
    return str_from(label);
}
