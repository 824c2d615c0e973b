/* Host classes: hosts whose callers and services have the same namespaces, Sidecar and network see
 * the same services.
 */
#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/catalog/declared_networks.h"
#include "mesh/catalog/gateway_identities.h"
#include "mesh/catalog/parts.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/view/view_parts.h"

void view_begin(struct view_builder *x)
{
    x->mesh = catalog_mesh_config(x->all);
    x->to.all = x->all;
    x->to.viewer = x->v;
    x->to.cache = x->cache;
    x->to.arena = &x->arena;
    arena_init(&x->arena);
    map_init(&x->providers);
    buf_init(&x->to.text, LIMIT_RESOURCE_BYTES);
}

void view_end(struct view_builder *x)
{
    buf_done(&x->to.text);
    map_done(&x->providers);
    arena_done(&x->arena);
}

/* ---- visibility ---- */

bool view_is_own_namespace(const struct view_builder *x, struct str ns)
{
    for (size_t i = 0; i < x->namespace_count; i++) {
        if (str_eq(ns, x->namespaces[i]))
            return true;
    }
    return false;
}

bool view_is_exported(const struct view_builder *x, const struct object *o)
{
    struct exports e = mesh_exports(x->mesh, o);

    for (size_t i = 0; i < e.count; i++) {
        struct str want = str_eq(e.to[i], STR(".")) ? o->meta.ns : e.to[i];

        if (str_eq(want, STR("*")) || view_is_own_namespace(x, want))
            return true;
    }
    return e.count == 0;
}

bool view_sees(const struct view_builder *x, const struct service *s)
{
    for (size_t i = 0; i < x->namespace_count; i++) {
        if (service_is_exported(s, x->namespaces[i]))
            return true;
    }
    return false;
}

bool view_imports(struct view_builder *x, const struct object *o)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; i < vs->hosts_count; i++) {
        struct str host = model_fqdn(&x->arena, vs->hosts[i], o->meta.ns, x->all->domain);

        if (scope_takes_rule(x->scope, o->meta.ns, host))
            return true;
    }
    return false;
}

const struct object *view_sidecar(const struct view_builder *x, struct str ns,
                                  const struct labels *labels)
{
    return scope_sidecar(x->cache->sidecars, x->cache->sidecar_count, x->all->root_namespace, ns,
                         labels);
}

/* Report whether no visible service has this host name. */
static bool has_no_service(struct view_builder *x, struct str host)
{
    const struct service *s = map_get(&x->all->services_by_fqdn, host);

    for (; s; s = s->same_name) {
        if (view_sees(x, s) && scope_sees(x->scope, s))
            return false;
    }
    return true;
}

bool host_class_has_rule(struct view_builder *x, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    bool wanted = false;

    if (o->meta.kind->id != KIND_VIRTUAL_SERVICE || !virtual_service_is_for_mesh(vs) ||
        !view_is_exported(x, o) || !view_imports(x, o))
        return false;
    for (size_t k = 0; k < vs->hosts_count && !wanted; k++)
        wanted = has_no_service(x, model_fqdn(&x->arena, vs->hosts[k], o->meta.ns, x->all->domain));
    return wanted;
}

/* ---- host classes ---- */

void host_class_add_rule(struct host_class *a, const struct object *o)
{
    a->orphan_rules =
        mem_realloc(a->orphan_rules, (a->orphan_rule_count + 1) * sizeof(*a->orphan_rules));
    a->orphan_rules[a->orphan_rule_count++] = o;
}

static void find_namespaces(struct view_builder *x)
{
    const struct viewer *v = x->v;
    struct str *names = ARENA_ARRAY(&x->arena, v->service_count + 1, struct str);
    size_t count = 1;

    names[0] = v->ns;
    for (size_t i = 0; i < v->service_count; i++) {
        if (!str_eq(v->services[i].ns, names[count - 1])) /* most are in the same one */
            NEXT_SLOT(names, count, v->service_count + 1) = v->services[i].ns;
    }
    qsort(names, count, sizeof(*names), str_compare);
    x->namespace_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || !str_eq(names[i], names[x->namespace_count - 1]))
            names[x->namespace_count++] = names[i];
    }
    x->namespaces = names;
}

static struct str key_of(struct view_builder *x, const struct caller *caller)
{
    const struct object *sidecar =
        caller->is_gateway ? NULL : view_sidecar(x, caller->ns, caller->labels);
    struct str out;
    struct buf b;

    buf_init(&b, SIZE_MAX);
    /* The network's name comes from an agent, so a length prefix keeps the key unambiguous. */
    buf_printf(&b, "%.*s %zu %.*s", STR_ARG(caller->ns), x->to.network.n, STR_ARG(x->to.network));
    if (x->wants_listings)
        buf_adds(&b, " listings");
    if (sidecar)
        buf_printf(&b, " %.*s/%.*s", STR_ARG(sidecar->meta.ns), STR_ARG(sidecar->meta.name));
    for (size_t i = 0; i < x->namespace_count; i++)
        buf_printf(&b, "\n%.*s", STR_ARG(x->namespaces[i]));
    out = arena_str(&x->arena, buf_str(&b));
    buf_done(&b);
    return out;
}

void host_class_put_service(struct view_builder *x, const struct service *s)
{
    if (!view_sees(x, s) || !scope_sees(x->scope, s))
        return;
    view_put_service(&x->to, s);
    view_put_members(&x->to, s);
    if (x->wants_listings)
        view_put_listing(&x->to, s);
}

static struct host_class *new_host_class(struct view_builder *x, struct str key)
{
    struct arena *arena = &x->cache->arena;
    struct host_class *a = ARENA_NEW(arena, struct host_class);
    struct str *names = ARENA_ARRAY(arena, x->namespace_count, struct str);

    for (size_t i = 0; i < x->namespace_count; i++)
        names[i] = arena_str(arena, x->namespaces[i]);
    a->key = arena_str(arena, key);
    a->serial = random_u64();
    a->network = arena_str(arena, x->to.network);
    a->wants_listings = x->wants_listings;
    a->namespaces = names;
    a->namespace_count = x->namespace_count;
    return a;
}

/* Build the shared view of a host class whose scope is set. */
static void fill(struct view_builder *x, struct host_class *a)
{
    struct multimap_list rules =
        view_cache_documents(x->cache, LIST_VIRTUAL_SERVICES, STR_NONE, STR_NONE, STR_NONE);
    struct resource_list all = {0};

    x->scope = &a->scope;
    x->to.list = &all;
    view_put_mesh(&x->to,
                  gateway_identities_for(x->all, x->namespaces, x->namespace_count, &x->arena));
    if (x->wants_listings)
        view_put_listings_mark(&x->to);
    for (size_t i = 0; i < x->all->service_count; i++)
        host_class_put_service(x, x->all->services[i]);
    x->to.list = NULL;
    for (size_t i = 0; i < rules.count; i++) {
        if (host_class_has_rule(x, rules.items[i]))
            host_class_add_rule(a, rules.items[i]);
    }
    a->view = view_cache_share(x->cache, a->key, &all);
    mem_free(all.items);
    map_put(&x->cache->host_classes, a->key, a);
}

struct host_class *host_class_find(struct view_builder *x)
{
    struct caller caller = model_caller(x->v->services, x->v->service_count, x->v->ns);
    struct host_class *a;
    struct str key;

    caller.is_gateway = caller.is_gateway || caller.has_others; /* no single Sidecar applies */
    x->to.network = catalog_network_of(x->v);
    if (x->to.network.n == 0)
        x->to.network = declared_network_at(x->all, &x->v->address);
    x->wants_listings = x->v->wants_listings;
    find_namespaces(x);
    key = key_of(x, &caller);
    a = map_get(&x->cache->host_classes, key);
    if (!a) {
        a = new_host_class(x, key);
        scope_init(&a->scope, x->cache->sidecars, x->cache->sidecar_count, x->all->root_namespace,
                   &caller);
        fill(x, a);
    }
    x->scope = &a->scope;
    return a;
}

struct host_class *host_class_renew(struct view_builder *x, struct host_class *from)
{
    struct host_class *a;

    x->to.network = from->network;
    x->wants_listings = from->wants_listings;
    x->namespaces = from->namespaces;
    x->namespace_count = from->namespace_count;
    a = new_host_class(x, from->key);
    a->scope = from->scope;
    from->scope = (struct scope){0};
    arena_init(&from->scope.arena);
    fill(x, a);
    return a;
}
