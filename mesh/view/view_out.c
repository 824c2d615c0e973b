#include "mesh/view/view_out.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/array.h"
#include "mesh/base/concat.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/listing.h"
#include "mesh/catalog/parts.h"
#include "mesh/document/encode.h"
#include "mesh/document/redact.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/schema/level.h"
#include "mesh/view/without_secrets.h"

static void pick_object(struct view_out *x, const struct object *o)
{
    if (!catalog_object(x->picked, o->meta.kind->id, o->meta.ns, o->meta.name))
        /* that of x->all, which is not const */
        catalog_add_object(x->picked, (struct object *)(uintptr_t)o);
}

static void pick_service(struct view_out *x, const struct service *s)
{
    struct service *one = map_get(&x->all->by_service, s->key);

    if (!map_put(&x->picked->by_service, s->key, one))
        x->picked->services[x->picked->service_count++] = one;
}

static void add(struct resource_list *l, struct resource *one)
{
    ARRAY_PUSH(l->items, l->count, l->cap, one);
}

static void put(struct view_out *x, struct str key, struct resource *one)
{
    if (x->list)
        add(x->list, one);
    else if (x->shared && shared_view_has(x->shared, key))
        return;
    else if (x->set)
        resources_add(x->set, key, one);
    else
        view_update_put(x->update, one);
}

/* Returns false if the cache does not have the resource. */
static bool put_cached(struct view_out *x, struct str id, struct str key, uint64_t revision)
{
    struct resource *cached = view_cache_get(x->cache, id, revision);

    if (cached)
        put(x, key, cached);
    return cached != NULL;
}

/* Cache and output x->text. `id` is the key, with whatever distinguishes this variant. */
static void put_text(struct view_out *x, struct str id, struct str key, uint64_t revision)
{
    if (!x->text.failed) /* apply holds documents to LIMIT_OBJECT_BYTES, far below */
        put(x, key, view_cache_put(x->cache, id, revision, key, buf_str(&x->text)));
}

static struct str object_key(struct view_out *x, const struct object *o)
{
    return CONCAT(x->arena, STR("object/"), str_from(o->meta.kind->name), STR("/"), o->meta.ns,
                  STR("/"), o->meta.name);
}

static void write_document(struct view_out *x, struct node *root)
{
    (void)redact_document(root, REDACT_FOR_AGENT);
    buf_clear(&x->text);
    json_write(root, 0, &x->text);
}

static struct arena *arena_of_copies(struct view_out *x)
{
    return x->picked ? &x->picked->arena : x->arena;
}

/* Output a document. `variant` tells a changed copy from the original, for which it is NULL. A
 * change drops only the text of the original, so that of a copy is kept under its revision. */
static void put_variant(struct view_out *x, const struct object *o, const char *variant)
{
    struct str key, id;

    if (x->picked) {
        pick_object(x, o);
        return;
    }
    key = object_key(x, o);
    id = key;
    if (variant)
        id = arena_printf(x->arena, "%.*s %llu %s", STR_ARG(key),
                          (unsigned long long)o->meta.revision, variant);
    if (put_cached(x, id, key, o->meta.revision))
        return;
    write_document(x, encode_object(o, x->arena));
    put_text(x, id, key, o->meta.revision);
}

void view_put_object(struct view_out *x, const struct object *o)
{
    put_variant(x, o, NULL);
}

void view_put_without_secrets(struct view_out *x, const struct object *o)
{
    const struct object *stripped = without_secrets(o, arena_of_copies(x));

    if (stripped)
        put_variant(x, stripped, "without secrets");
    else
        view_put_object(x, o);
}

/* Hosts that use the same providers share a text. A picked catalog stays in this process, and the
 * compiler reads only the providers that are used. */
void view_put_mesh_config(struct view_out *x, const struct object *o, const struct map *used)
{
    const struct mesh_config *m = o->spec;
    struct node *root, *providers;
    struct str key, id;

    if (x->picked) {
        pick_object(x, o);
        return;
    }
    id = key = object_key(x, o);
    for (size_t i = 0; i < m->providers_count; i++) {
        if (map_get(used, m->providers[i].name))
            id = arena_printf(x->arena, "%.*s %zu", STR_ARG(id), i);
    }
    if (put_cached(x, id, key, o->meta.revision))
        return;
    root = encode_object(o, x->arena);
    providers = node_path(root, "spec.extensionProviders");
    for (struct node *p = providers ? providers->first : NULL; p; p = p->next) {
        if (!map_get(used, node_text(p, "name")))
            redact_clear_message(&extension_provider_schema, p);
    }
    write_document(x, root);
    put_text(x, id, key, o->meta.revision);
}

static struct str key_of(struct arena *a, struct str what, struct str key)
{
    return CONCAT(a, what, STR("/"), key);
}

/* All callers of a host share the endpoints, so a private one must be exported to all of them. */
static bool may_call(const struct viewer *v, const struct service *s, const struct workload *w)
{
    const struct service entry = {.ns = s->ns, .export_to = w->export_to};
    bool may =
        v && service_is_exported(&entry, model_caller(v->services, v->service_count, v->ns).ns);

    for (size_t i = 0; may && i < v->service_count; i++)
        may = service_is_exported(&entry, v->services[i].ns);
    return may;
}

/* Return the service without the workloads that the viewer may not call. *variant gets a letter for
 * each private workload. */
static struct service without_private(const struct view_out *x, const struct service *s,
                                      struct str *variant)
{
    struct service own = *s;
    char *letters = arena_alloc(x->arena, s->workload_count + 1);

    *variant = (struct str){letters, 0};
    own.workloads =
        ARENA_ARRAY(x->picked ? &x->picked->arena : x->arena, s->workload_count, struct workload *);
    own.workload_count = 0;
    for (size_t i = 0; i < s->workload_count; i++) {
        struct workload *w = s->workloads[i];
        bool is_shown = w->export_to.n == 0 || may_call(x->viewer, s, w);

        if (is_shown)
            own.workloads[own.workload_count++] = w;
        if (w->export_to.n)
            letters[variant->n++] = is_shown ? 'y' : 'n';
    }
    return own;
}

/* Output one resource of a service. If the service spans networks, each network gets its own
 * text, and so does each `variant`. */
static void put_service_resource(struct view_out *x, const char *what, const struct service *s,
                                 struct str variant,
                                 void (*write)(struct view_out *x, const struct service *s))
{
    struct str key = key_of(x->arena, str_from(what), s->key);
    struct str id = s->has_networks || variant.n
                        ? arena_printf(x->arena, "%.*s %.*s %.*s", STR_ARG(key), STR_ARG(variant),
                                       STR_ARG(x->network))
                        : key;

    if (put_cached(x, id, key, 0))
        return;
    buf_clear(&x->text);
    write(x, s);
    put_text(x, id, key, 0);
}

static void write_service(struct view_out *x, const struct service *s)
{
    catalog_write_service(s, &x->text);
}

void view_put_service(struct view_out *x, const struct service *s)
{
    if (service_is_only_listed(s))
        return;
    if (x->picked)
        pick_service(x, s);
    else
        put_service_resource(x, "service", s, STR_NONE, write_service);
}

/* Every host that sees the service calls its members' addresses with mutual TLS. An address may
 * mean another host in another network. */
static void write_members(struct view_out *x, const struct service *s)
{
    struct service reached = *s;

    if (!s->has_networks || !x->network.n) {
        buf_add(&x->text, s->members);
        return;
    }
    reached.workloads = catalog_reach(x->all, s, x->network, x->arena, &reached.workload_count);
    catalog_write_members(&reached, &x->text);
    if (x->text.failed) {
        buf_clear(&x->text);
        buf_adds(&x->text, "{}");
    }
}

void view_put_members(struct view_out *x, const struct service *s)
{
    if (!s->members.n)
        return;
    if (!x->picked) {
        put_service_resource(x, "members", s, STR_NONE, write_members);
        return;
    }
    buf_clear(&x->text);
    write_members(x, s);
    catalog_add_members(x->picked, s->key, buf_str(&x->text));
}

/* The workloads of a service that is subscribed to, until all are known. */
struct endpoints {
    struct workload **workloads;
    size_t count;
};

static void pick_endpoints(struct catalog *c, const struct service *s, struct workload **workloads,
                           size_t count)
{
    struct endpoints *e = ARENA_NEW(&c->arena, struct endpoints);

    *e = (struct endpoints){workloads, count};
    map_put(&c->subscribed, s->key, e);
    c->workload_count += count;
}

static void write_endpoints(struct view_out *x, const struct service *s)
{
    size_t n;
    struct workload **workloads = catalog_reach(x->all, s, x->network, x->arena, &n);

    do { /* if the text is too long, drop endpoints: a truncated text would be useless */
        buf_clear(&x->text);
        catalog_write_endpoints(workloads, n, &x->text);
        n -= n / 8;
    } while (x->text.failed);
}

void view_put_endpoints(struct view_out *x, const struct service *s)
{
    struct workload **workloads;
    struct str variant = STR_NONE;
    struct service own;
    size_t n;

    if (service_is_only_listed(s))
        return;
    if (s->has_private_workloads) {
        own = without_private(x, s, &variant);
        s = &own;
    }
    if (!x->picked) {
        put_service_resource(x, "endpoints", s, variant, write_endpoints);
        return;
    }
    workloads = catalog_reach(x->all, s, x->network, &x->picked->arena, &n);
    pick_endpoints(x->picked, s, workloads, n);
}

void view_put_listing(struct view_out *x, const struct service *s)
{
    struct str key = key_of(x->arena, STR(LISTING_KIND), s->key);

    if (!listing_exists(s) || put_cached(x, key, key, 0))
        return;
    buf_clear(&x->text);
    listing_write(s, &x->text);
    put_text(x, key, key, 0);
}

void view_put_own_text(struct view_out *x, struct str key)
{
    struct catalog *c = x->picked;
    struct resource *one = resource_new(key, buf_str(&x->text));
    size_t cap = c ? c->source_count : 0;

    if (c) {
        ARRAY_PUSH(c->sources, c->source_count, cap, one);
        return;
    }
    put(x, key, one);
    resource_unref(one);
}

void view_put_listings_mark(struct view_out *x)
{
    struct json_writer w = json_writer(&x->text);

    if (put_cached(x, STR(LISTINGS_KEY), STR(LISTINGS_KEY), 0))
        return;
    buf_clear(&x->text);
    json_object(&w, NULL);
    json_end(&w);
    put_text(x, STR(LISTINGS_KEY), STR(LISTINGS_KEY), 0);
}

void view_put_mesh(struct view_out *x, struct str gateways)
{
    const struct str id = key_of(x->arena, STR("mesh"), gateways);
    struct json_writer w = json_writer(&x->text);

    if (x->picked) {
        x->picked->trust_domain = x->all->trust_domain;
        x->picked->domain = x->all->domain;
        x->picked->root_namespace = x->all->root_namespace;
        x->picked->gateway_identities = arena_str(&x->picked->arena, gateways);
        return;
    }
    if (put_cached(x, id, STR("mesh"), 0))
        return;
    buf_clear(&x->text);
    json_object(&w, NULL);
    json_str(&w, "trustDomain", x->all->trust_domain);
    json_str(&w, "domain", x->all->domain);
    json_str(&w, "rootNamespace", x->all->root_namespace);
    json_str(&w, "gateways", gateways);
    level_write_behaviours(&w);
    json_end(&w);
    put_text(x, id, STR("mesh"), 0);
}

/* A gateway that relays has to know where other networks come in. */
void view_put_networks(struct view_out *x, const struct viewer *v)
{
    for (size_t i = 0; catalog_is_relay(v) && i < x->all->gateway_count; i++) {
        struct str network = x->all->gateways[i].network,
                   key = arena_printf(x->arena, "network/%.*s", STR_ARG(network));

        if (str_eq(network, x->network) || x->picked || put_cached(x, key, key, 0))
            continue;
        buf_clear(&x->text);
        catalog_write_gateways(x->all, network, &x->text);
        put_text(x, key, key, 0);
    }
}

/* Compare as within resource keys, where '/' follows the shorter name. */
static int compare_parts(struct str a, struct str b)
{
    size_t n = MIN(a.n, b.n);
    int d = n ? memcmp(a.p, b.p, n) : 0;

    if (d || a.n == b.n)
        return d;
    return a.n < b.n ? '/' - b.p[n] : a.p[n] - '/';
}

static int by_object_key(const void *x, const void *y)
{
    const struct object *a = *(struct object *const *)x, *b = *(struct object *const *)y;
    int d = a->meta.kind == b->meta.kind ? 0 : strcmp(a->meta.kind->name, b->meta.kind->name);

    if (d == 0)
        d = compare_parts(a->meta.ns, b->meta.ns);
    return d ? d : str_cmp(a->meta.name, b->meta.name);
}

static int by_service_key(const void *x, const void *y)
{
    return str_cmp((*(struct service *const *)x)->key, (*(struct service *const *)y)->key);
}

/* In the order of catalog_write_endpoints(). */
static void pick_workloads(struct catalog *c, const struct endpoints *e)
{
    for (enum endpoint_list list = 0; list < ENDPOINTS_UNLISTED; list++) {
        for (size_t i = 0; i < e->count; i++) {
            if (catalog_endpoint_list(e->workloads[i]) == list)
                c->workloads[c->workload_count++] = e->workloads[i];
        }
    }
}

void view_settle_picked(struct catalog *out)
{
    out->workloads = ARENA_ARRAY(&out->arena, out->workload_count + 1, struct workload *);
    out->workload_count = 0;
    catalog_settle_members(out);
    qsort(out->services, out->service_count, sizeof(struct service *), by_service_key);
    qsort(out->objects, out->object_count, sizeof(struct object *), by_object_key);
    for (size_t i = 0; i < out->service_count; i++) {
        const struct endpoints *e = map_get(&out->subscribed, out->services[i]->key);

        if (e)
            pick_workloads(out, e);
    }
}
