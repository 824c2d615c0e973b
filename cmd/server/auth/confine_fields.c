/* What belongs to an editor, and the rules of single fields (mesh/schema/editor_rule.h). */
#include "cmd/server/auth/confine_parts.h"

#include <string.h>

#include "mesh/document/encode.h"
#include "mesh/document/redact.h"
#include "mesh/document/validate.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/module.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/registry.h"

/* Of the MeshConfig: the providers with secrets that editors may name, with commas. */
#define SHARED_PROVIDERS_ANNOTATION "weft/shared-providers"

/* ---- what is the editor's ---- */

bool editor_owns(const struct editor *e, struct str ns)
{
    return !str_eq(ns, str_from(e->limits->server->settings.root_namespace)) &&
           namespace_list_has(e->limits->namespaces, ns);
}

bool editor_owns_callers(const struct editor *e, struct str ns)
{
    return editor_owns(e, ns) && !str_eq(ns, STR(SHARED_NAMESPACE));
}

/* Is it NAME.NAMESPACE.svc.DOMAIN with one of the editor's namespaces? */
static bool owns_name(struct editor *e, struct str fqdn)
{
    struct str rest = arena_lower(&e->arena, fqdn), name, ns;

    return str_cut(&rest, '.', &name) && str_cut(&rest, '.', &ns) && editor_owns(e, ns) &&
           str_starts(rest, STR("svc.")) &&
           str_eq_nocase(str_sub(rest, strlen("svc."), rest.n), e->domain);
}

struct str review_fqdn(const struct confine_review *r, struct str host)
{
    return model_fqdn(&r->editor->arena, host, r->object->meta.ns, r->editor->domain);
}

static struct str address_key(struct editor *e, struct addr ip)
{
    char text[ADDR_TEXT_MAX];

    addr_fold(&ip);
    return arena_str(&e->arena, str_from(addr_format_ip(&ip, text)));
}

static void add_foreign_address(struct editor *e, struct str address)
{
    struct addr ip;

    if (addr_parse_ip(address, &ip))
        map_put(&e->foreign_addresses, address_key(e, ip), e);
}

/* A host's grants count like its services, which a WorkloadGroup can take away for a moment. */
static void survey_host(struct editor *e, const struct registry_host *h)
{
    size_t count = 0, own = 0;
    const struct registry_workload *list =
        registry_workloads_of(e->limits->server->registry, h->id, &count);

    for (size_t i = 0; i < count; i++)
        own += editor_owns(e, list[i].ns);
    for (size_t i = 0; i < h->grant_count; i++)
        own += editor_owns(e, h->grants[i].ns);
    if (own > 0 && own == count + h->grant_count)
        return;
    add_foreign_address(e, h->address);
    for (size_t i = 0; i < h->grant_count; i++)
        map_put(&e->shared_grants,
                model_service_key(&e->arena, h->grants[i].ns, h->grants[i].service), e);
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < list[i].address_count; k++)
            add_foreign_address(e, list[i].addresses[k]);
        if (editor_owns(e, list[i].ns))
            e->neighbours[e->neighbour_count++] = &list[i];
    }
}

void editor_survey_hosts(struct editor *e)
{
    const struct registry *registry = e->limits->server->registry;
    const struct registry_host *h;
    size_t count = 0;

    if (e->has_surveyed)
        return;
    e->has_surveyed = true;
    for (size_t i = 0; registry_workload_each(registry, &i);)
        count++;
    e->neighbours = ARENA_ARRAY(&e->arena, count + 1, const struct registry_workload *);
    for (size_t i = 0; (h = registry_host_each(registry, &i));)
        survey_host(e, h);
}

void review_refuse(const struct confine_review *r, struct str what, const char *why)
{
    const struct object *o = r->object;

    object_report(r->findings, &o->meta, NULL, FIND_DENIED, SEVERITY_ERROR, "%.*s %s",
                  STR_ARG(what), why)
        ->hint = STR("change it, or have an administrator apply it");
}

/* ---- rules for single fields: each returns why a value is refused, or NULL ---- */

/* `value` is the field's text, or each text of a list, or each key of a map. A message has its
 * `mode` as the value. */
typedef const char *field_rule(const struct confine_review *r, struct str value);

static const char *not_listed(const struct confine_review *r, struct str value)
{
    (void)r;
    (void)value;
    return "is not among the fields that an editor may use";
}

static const char *no_file(const struct confine_review *r, struct str value)
{
    (void)r;
    (void)value;
    return "names a file of the host; use a Credential";
}

static const char *no_host_access(const struct confine_review *r, struct str value)
{
    (void)r;
    (void)value;
    return "reaches the sockets, programs or environment of the host";
}

static const char *no_acme(const struct confine_review *r, struct str value)
{
    (void)r;
    (void)value;
    return "would make the server obtain certificates for any name";
}

static const char *no_socket(const struct confine_review *r, struct str value)
{
    return str_starts_nocase(value, STR("unix:")) ? no_host_access(r, value) : NULL;
}

static const char *no_local_url(const struct confine_review *r, struct str value)
{
    struct arena *a = &r->editor->arena;
    struct err ignored;
    struct addr ip;
    struct url u;
    size_t at;

    if (str_starts_nocase(value, STR("file:")))
        return "names a file of the host";
    if (!str_find(value, STR("://"), &at))
        value = arena_printf(a, "oci://%.*s", STR_ARG(value));
    if (url_parse(value, &u, &ignored) || str_eq_nocase(u.host, STR("localhost")))
        return no_host_access(r, value);
    if (!addr_parse_ip(str_starts(u.host, STR("[")) ? str_sub(u.host, 1, u.host.n - 2) : u.host,
                       &ip))
        return NULL;
    addr_fold(&ip);
    return addr_is_reachable(&ip) ? NULL : no_host_access(r, value);
}

static const char *no_host_variable(const struct confine_review *r, struct str value)
{
    size_t at;

    return str_eq(value, STR("HOST")) || str_find(value, STR("%ENVIRONMENT"), &at)
               ? no_host_access(r, value)
               : NULL;
}

static const char *no_listener(const struct confine_review *r, struct str value)
{
    return str_eq(value, STR("NONE")) || str_eq(value, STR("HTTP_PROXY")) ? no_host_access(r, value)
                                                                          : NULL;
}

static const char *no_network_gateway(const struct confine_review *r, struct str value)
{
    (void)r;
    return str_eq(value, STR("AUTO_PASSTHROUGH")) ? "carries the traffic of all namespaces" : NULL;
}

static const char *no_fixed_address(const struct confine_review *r, struct str value)
{
    (void)r;
    return str_eq(value, STR("None")) ? NULL : "would take the traffic to that address";
}

static const char *no_mesh_label(const struct confine_review *r, struct str key)
{
    (void)r;
    return str_starts(key, STR("weft/")) ? "gives a workload a role in the mesh" : NULL;
}

static const char *only_private(const struct confine_review *r, struct str value)
{
    (void)value;
    return r->is_private ? NULL : "is not allowed " OTHERS_OBEY;
}

static const char *own_name(const struct confine_review *r, struct str fqdn)
{
    return r->is_private || owns_name(r->editor, fqdn)
               ? NULL
               : "is no service of your namespaces, " OTHERS_OBEY;
}

const char *review_own_service(const struct confine_review *r, struct str host)
{
    return own_name(r, review_fqdn(r, host));
}

static const char *own_delegate(const struct confine_review *r, struct str ns)
{
    return r->is_private || editor_owns(r->editor, ns) ? NULL
                                                       : "is not your namespace, " OTHERS_OBEY;
}

static const char *own_identity(const struct confine_review *r, struct str name)
{
    struct str rest = str_sub(name, strlen("spiffe://"), name.n), domain, word, ns;

    if (r->is_private || (!str_starts_nocase(name, STR("spiffe:")) && !str_ends(name, STR("*"))))
        return NULL;
    return str_cut(&rest, '/', &domain) && str_cut(&rest, '/', &word) && str_eq(word, STR("ns")) &&
                   str_cut(&rest, '/', &ns) && editor_owns(r->editor, ns)
               ? NULL
               : "is no identity of your namespaces, " OTHERS_OBEY;
}

/* A gateway between networks forwards by such a server name. */
static const char *no_mesh_sni(const struct confine_review *r, struct str sni)
{
    return str_starts_nocase(sni, STR("outbound_")) ? only_private(r, sni) : NULL;
}

/* A wildcard gets no address of its own, and so takes a port at every address. */
static const char *own_entry_host(const struct confine_review *r, struct str host)
{
    return str_has(host, '*') ? only_private(r, host) : own_name(r, host);
}

static const char *own_endpoint(const struct confine_review *r, struct str address)
{
    struct addr ip;

    if (no_socket(r, address))
        return no_host_access(r, address);
    if (!addr_parse_ip(address, &ip))
        return r->is_private ? NULL : "is a name, which may lead anywhere, " OTHERS_OBEY;
    addr_fold(&ip);
    if (!addr_is_reachable(&ip))
        return no_host_access(r, address);
    editor_survey_hosts(r->editor);
    return map_get(&r->editor->foreign_addresses, address_key(r->editor, ip))
               ? "is the address of a host that is not yours alone"
               : NULL;
}

const char *review_below_floor(const struct confine_review *r)
{
    return arena_printf(&r->editor->arena, "is below the floor of %.*s, which requires mutual TLS",
                        STR_ARG(object_label(&r->editor->arena, &r->floor->meta)))
        .p;
}

static const char *not_below_floor(const struct confine_review *r, struct str mode)
{
    return r->floor && !r->is_private && !str_eq(mode, STR("ISTIO_MUTUAL")) ? review_below_floor(r)
                                                                            : NULL;
}

/* A host that uses a provider is sent the values of its headers. All get those of a default one. */
static const char *shared_provider(const struct confine_review *r, struct str name)
{
    const struct object *o = r->editor->mesh;
    const struct mesh_config *m = o ? o->spec : NULL;
    const struct default_providers *d = m ? m->default_providers : NULL;

    if (!m ||
        namespace_list_has(labels_get(&o->meta.annotations, STR(SHARED_PROVIDERS_ANNOTATION)),
                           name) ||
        (d && (str_is_listed(d->tracing, d->tracing_count, name) ||
               str_is_listed(d->access_logging, d->access_logging_count, name))))
        return NULL;
    for (size_t i = 0; i < m->providers_count; i++) {
        const struct schema *s = &extension_provider_schema;

        if (str_eq(m->providers[i].name, name) &&
            redact_clear_message(s, encode_message(s, &m->providers[i], &r->editor->arena)))
            return "has secret headers, and the annotation " SHARED_PROVIDERS_ANNOTATION
                   " of the MeshConfig does not list it";
    }
    return NULL;
}

static field_rule *const field_rules[EDITOR_RULES] = {
    [EDITOR_UNLISTED] = not_listed,
    [EDITOR_NO_FILE] = no_file,
    [EDITOR_NO_HOST_ACCESS] = no_host_access,
    [EDITOR_NO_ACME] = no_acme,
    [EDITOR_NO_SOCKET] = no_socket,
    [EDITOR_NO_LOCAL_URL] = no_local_url,
    [EDITOR_NO_HOST_VARIABLE] = no_host_variable,
    [EDITOR_NO_LISTENER] = no_listener,
    [EDITOR_NO_NETWORK_GATEWAY] = no_network_gateway,
    [EDITOR_NO_FIXED_ADDRESS] = no_fixed_address,
    [EDITOR_NO_MESH_LABEL] = no_mesh_label,
    [EDITOR_NO_MESH_SNI] = no_mesh_sni,
    [EDITOR_ONLY_PRIVATE] = only_private,
    [EDITOR_OWN_SERVICE] = review_own_service,
    [EDITOR_OWN_DELEGATE] = own_delegate,
    [EDITOR_OWN_IDENTITY] = own_identity,
    [EDITOR_OWN_ENTRY_HOST] = own_entry_host,
    [EDITOR_OWN_ENDPOINT] = own_endpoint,
    [EDITOR_SHARED_PROVIDER] = shared_provider,
    [EDITOR_NOT_BELOW_FLOOR] = not_below_floor,
};

static void check_value(const struct confine_review *r, field_rule *rule, struct str path,
                        struct str value)
{
    const char *why = rule(r, value);

    if (why)
        review_refuse(r,
                      arena_printf(&r->editor->arena, "%.*s%s%.*s", STR_ARG(path),
                                   value.n ? ": " : "", STR_ARG(str_sub(value, 0, 256))),
                      why);
}

static void check_values(const struct confine_review *r, field_rule *rule, const struct field *f,
                         const struct node *n, struct str path)
{
    if (f->type != FIELD_STRINGS && f->type != FIELD_LABELS) {
        check_value(r, rule, path, f->message ? node_text(n, "mode") : n->text);
        return;
    }
    for (const struct node *item = n->first; item; item = item->next)
        check_value(r, rule, path, f->type == FIELD_LABELS ? item->key : item->text);
}

void review_check_message(const struct confine_review *r, const struct schema *s,
                          const struct node *message, struct str path)
{
    for (const struct node *n = message->first; n; n = n->next) {
        const struct field *f = schema_find(s, n->key);
        enum editor_rule rule = f->editor;
        struct str here = arena_printf(&r->editor->arena, "%.*s.%s", STR_ARG(path), f->name);

        if (field_rules[rule])
            check_values(r, field_rules[rule], f, n, here);
        if (!f->message || editor_rule_always_refuses(rule))
            continue;
        if (f->type == FIELD_MESSAGE || f->type == FIELD_EMBED) {
            review_check_message(r, f->message, n, here);
            continue;
        }
        for (const struct node *item = n->first; item; item = item->next)
            review_check_message(r, f->message, item, here);
    }
}

/* Say whether an editor may set the annotation. Those that begin with "weft/" act like fields. */
static bool may_annotate(struct str key)
{
    static const struct str allowed =
        STR_INIT("weft/owner weft/suppress weft/gateway-scope weft/compression "
                 "weft/compression-types weft/error-content-type weft/intercept-errors "
                 "weft/ignore-path-case weft/jwks-ca-certificates weft/clusters "
                 "weft/before-authorizer weft/background weft/vm-config weft/plugin-config "
                 "weft/imported-from weft/expected weft/calls-by-address weft/monitors "
                 "weft/destination-rules-of");

    for (const struct document_module *const *m = document_modules; *m; m++) {
        if (str_has_word(str_from((*m)->editors_annotations), key))
            return true;
    }
    return !str_starts(key, STR("weft/")) || str_starts(key, STR("weft/error-page-")) ||
           str_has_word(allowed, key);
}

void review_check_annotations(const struct confine_review *r)
{
    const struct labels *all = &r->object->meta.annotations;

    for (size_t i = 0; i < all->count; i++) {
        if (!may_annotate(all->items[i].key))
            check_value(r, not_listed, STR("metadata.annotations"), all->items[i].key);
    }
}
