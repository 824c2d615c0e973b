#include "mesh/view/change_set.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/refusals.h"
#include "mesh/catalog/selectors.h"
#include "mesh/kinds/borrowed_rules.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/view/view_parts.h"

static uint32_t hash_of(enum view_name kind, struct str a, struct str b)
{
    return (uint32_t)xxh64(b, xxh64(a, (uint64_t)kind));
}

/* ---- names ---- */

void view_names_init(struct view_names *n)
{
    *n = (struct view_names){0};
}

void view_names_done(struct view_names *n)
{
    mem_free(n->items);
    view_names_init(n);
}

void view_names_add(struct view_names *n, enum view_name kind, struct str a, struct str b)
{
    ARRAY_PUSH(n->items, n->count, n->cap, hash_of(kind, a, b));
}

static struct str bytes_of(const uint32_t *name)
{
    return (struct str){(const char *)name, sizeof(*name)};
}

void change_set_clear(struct change_set *t)
{
    map_done(&t->names);
    map_done(&t->announced);
    t->all = t->affects_reserves = false;
}

void change_set_add(struct change_set *t, enum view_name kind, struct str a, struct str b)
{
    uint32_t name = hash_of(kind, a, b);

    map_put(&t->names, bytes_of(&name), t);
}

void change_set_announce(struct change_set *t, struct str host_class)
{
    uint32_t name = hash_of(VIEW_HOST_CLASS, host_class, STR_NONE);

    map_put(&t->announced, bytes_of(&name), t);
}

void change_set_hasten(struct change_set *t)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->announced, &i));)
        map_put(&t->names, e->key, t);
    map_done(&t->announced);
}

bool change_set_affects(const struct change_set *t, const struct view_names *n)
{
    bool has = t->all;

    for (size_t i = 0; !has && i < n->count; i++)
        has = map_get(&t->names, bytes_of(&n->items[i])) ||
              map_get(&t->announced, bytes_of(&n->items[i]));
    return has;
}

bool change_set_is_empty(const struct change_set *t)
{
    return !t->all && t->names.count == 0 && t->announced.count == 0;
}

/* ---- readers ---- */

static int compare_names(const void *x, const void *y)
{
    uint32_t a = *(const uint32_t *)x, b = *(const uint32_t *)y;

    return (a > b) - (a < b);
}

/* Only the names that differ are updated in the index. This takes ownership of `now`. */
static void replace_names(struct multimap *readers, struct view_reader *r, struct view_names now)
{
    const struct view_names *before = &r->names;
    size_t i = 0, k = 0;

    while (i < before->count || k < now.count) {
        int order = i == before->count ? 1
                    : k == now.count   ? -1
                                       : compare_names(&before->items[i], &now.items[k]);

        if (order < 0)
            multimap_remove(readers, bytes_of(&before->items[i]), r);
        else if (order > 0)
            multimap_add(readers, bytes_of(&now.items[k]), r);
        i += order <= 0;
        k += order >= 0;
    }
    view_names_done(&r->names);
    r->names = now;
}

void view_reader_set(struct multimap *readers, struct view_reader *r,
                     const struct view_names *names, bool wants_anything)
{
    const uint64_t digest =
        str_hash((struct str){(const char *)names->items, names->count * sizeof(uint32_t)}) +
        wants_anything;
    struct view_names now = {.count = names->count, .cap = names->count + 2};
    size_t count = 1;

    if (r->names.count > 0 && r->digest == digest)
        return;
    r->digest = digest;
    now.items = mem_array(now.cap, sizeof(uint32_t));
    if (names->count)
        memcpy(now.items, names->items, names->count * sizeof(uint32_t));
    view_names_add(&now, VIEW_EVERYBODY, STR_NONE, STR_NONE);
    if (wants_anything)
        view_names_add(&now, VIEW_ANYTHING, STR_NONE, STR_NONE);
    qsort(now.items, now.count, sizeof(uint32_t), compare_names);
    for (size_t i = 1; i < now.count; i++) {
        if (now.items[i] != now.items[count - 1])
            now.items[count++] = now.items[i];
    }
    now.count = count;
    replace_names(readers, r, now);
}

void view_reader_drop(struct multimap *readers, struct view_reader *r)
{
    replace_names(readers, r, (struct view_names){0});
}

static void call_readers(const struct multimap *readers, struct str name,
                         void (*fn)(struct view_reader *r))
{
    struct multimap_list list = multimap_get(readers, name);

    for (size_t i = 0; i < list.count; i++)
        fn(list.items[i]);
}

void view_readers_each(const struct multimap *readers, const struct change_set *t,
                       void (*fn)(struct view_reader *r))
{
    uint32_t everybody = hash_of(VIEW_EVERYBODY, STR_NONE, STR_NONE);
    const struct map_entry *e;

    if (t->all)
        call_readers(readers, bytes_of(&everybody), fn);
    for (size_t i = 0; !t->all && (e = map_each(&t->names, &i));)
        call_readers(readers, e->key, fn);
}

void view_readers_each_announced(const struct multimap *readers, const struct change_set *t,
                                 void (*fn)(struct view_reader *r))
{
    const struct map_entry *e;

    for (size_t i = 0; !t->all && (e = map_each(&t->announced, &i));)
        call_readers(readers, e->key, fn);
}

/* ---- documents ---- */

/* A hash table of pointers; `size` is a power of two, above their count. */
struct object_set {
    const struct object **slots;
    size_t size;
};

static const struct object **find_slot(const struct object_set *s, const struct object *o)
{
    size_t at = (size_t)((uint64_t)(uintptr_t)o * 0x9e3779b97f4a7c15ull >> 20);

    while (s->slots[at & (s->size - 1)] && s->slots[at & (s->size - 1)] != o)
        at++;
    return &s->slots[at & (s->size - 1)];
}

/* Return the objects of `list` that are not in `other`. */
static struct object **find_new(struct object *const *list, size_t count,
                                struct object *const *other, size_t other_count, struct arena *a,
                                size_t *out_count)
{
    struct object_set set = {.size = 2};
    struct object **out = ARENA_ARRAY(a, count + 1, struct object *);

    while (set.size < 2 * other_count + 2)
        set.size *= 2;
    set.slots = ARENA_ARRAY(a, set.size, const struct object *);
    for (size_t i = 0; i < other_count; i++)
        *find_slot(&set, other[i]) = other[i];
    *out_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (!*find_slot(&set, list[i]))
            out[(*out_count)++] = list[i];
    }
    return out;
}

void object_change_find(struct object *const *from, size_t from_count, struct object *const *to,
                        size_t to_count, struct arena *a, struct object_change *out)
{
    while (from_count > 0 && to_count > 0 && from[from_count - 1] == to[to_count - 1]) {
        from_count--;
        to_count--;
    }
    for (; from_count > 0 && to_count > 0 && *from == *to; from++, to++) {
        from_count--;
        to_count--;
    }
    out->gone = find_new(from, from_count, to, to_count, a, &out->gone_count);
    out->come = find_new(to, to_count, from, from_count, a, &out->come_count);
}

/* A rule for all hosts of a domain may concern any of them. */
static void mark_host(struct change_set *t, struct str host, struct str ns, struct str domain)
{
    struct arena a;

    arena_init(&a);
    if (str_has(host, '*'))
        t->all = true;
    else
        change_set_add(t, VIEW_HOST, model_fqdn(&a, host, ns, domain), STR_NONE);
    arena_done(&a);
}

/* The hosts with a workload that a document selects; `labels` may be NULL. */
static void mark_selected(struct change_set *t, const struct catalog *c, const struct object *o,
                          const struct labels *labels)
{
    if (labels && labels->count)
        change_set_add(t, VIEW_LABEL, labels->items[0].key, labels->items[0].value);
    else if (str_eq(o->meta.ns, c->root_namespace))
        t->all = true;
    else
        change_set_add(t, VIEW_NAMESPACE, o->meta.ns, STR_NONE);
}

static void mark_policy(struct change_set *t, const struct catalog *c, const struct object *o,
                        const struct policy_target *target)
{
    if (policy_target_at(target, 0))
        change_set_add(t, VIEW_NAMESPACE, o->meta.ns, STR_NONE);
    else
        mark_selected(t, c, o, &target->selector.labels);
}

static void mark_routes(struct change_set *t, const struct catalog *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    struct map gateways = {0};
    const struct map_entry *e;

    change_set_add(t, VIEW_OBJECT, o->meta.ns, o->meta.name);
    view_gateways_of(o, &gateways);
    for (size_t i = 0; (e = map_each(&gateways, &i));)
        change_set_add(t, VIEW_BOUND, e->key, STR_NONE);
    map_done(&gateways);
    for (size_t i = 0; i < vs->hosts_count; i++)
        mark_host(t, vs->hosts[i], o->meta.ns, c->domain);
}

bool change_set_is_rule(const struct object *o)
{
    enum kind_id kind = o->meta.kind->id;

    return catalog_policy_target(o) || kind == KIND_DESTINATION_RULE ||
           kind == KIND_VIRTUAL_SERVICE || kind == KIND_CREDENTIAL || kind == KIND_WORKLOAD_GROUP;
}

static bool defines_services(const struct object *o)
{
    enum kind_id kind = o->meta.kind->id;

    return kind == KIND_SERVICE || kind == KIND_SERVICE_ENTRY || kind == KIND_WORKLOAD_ENTRY;
}

bool change_set_affects_services(const struct object *o)
{
    enum kind_id kind = o->meta.kind->id;

    return defines_services(o) || kind == KIND_PEER_AUTHENTICATION || kind == KIND_GATEWAY;
}

/* Other networks may reach any service through such a Gateway. */
static bool joins_networks(const struct gateway *g)
{
    bool joins = false;

    for (size_t i = 0; i < g->servers_count; i++)
        joins |= g->servers[i].tls && g->servers[i].tls->mode == SERVER_TLS_AUTO_PASSTHROUGH;
    return joins;
}

static bool needs_rebuild(const struct catalog *c, const struct object *o)
{
    const struct peer_authentication *p = o->spec;
    enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_PEER_AUTHENTICATION)
        return p->selector.labels.count == 0 && str_eq(o->meta.ns, c->root_namespace);
    if (kind == KIND_GATEWAY)
        return joins_networks(o->spec);
    return !change_set_is_rule(o) && !defines_services(o) && kind != KIND_SIDECAR &&
           !o->meta.kind->is_for_server;
}

/* Hosts get the Services and ServiceEntries that offer their workloads. */
static void mark_offered(struct change_set *t, const struct object *o)
{
    const struct labels *labels = catalog_service_selector(o);

    change_set_add(t, VIEW_OBJECT, o->meta.ns, o->meta.name);
    if (labels && labels->count)
        change_set_add(t, VIEW_LABEL, labels->items[0].key, labels->items[0].value);
    else if (labels)
        change_set_add(t, VIEW_NAMESPACE, o->meta.ns, STR_NONE);
}

/* Hosts get the selectors that their workloads could match. A policy may target any Service. */
static void mark_selector(struct change_set *t, const struct catalog *c, const struct object *o)
{
    const struct labels *labels = view_selector_of(o);

    if (!selectors_is_listed(labels) || !(selectors_may_restrict(o) || defines_services(o)))
        return;
    if (labels_have_key(labels, STR("app")))
        change_set_add(t, VIEW_SELECTORS, labels_get(labels, STR("app")), STR_NONE);
    else if (defines_services(o))
        change_set_add(t, VIEW_NAMESPACE, o->meta.ns, STR_NONE);
    else
        mark_selected(t, c, o, NULL);
}

/* The hosts of a service learn of its sites. */
static void mark_published(struct change_set *t, const struct catalog *c, const struct object *o)
{
    const struct virtual_service *vs = site_virtual_service(o);
    struct arena a = {0};

    for (size_t i = 0; vs && i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++)
            change_set_add(
                t, VIEW_SITES,
                model_fqdn(&a, vs->http[i].route[k].destination.host, o->meta.ns, c->domain),
                STR_NONE);
    }
    arena_done(&a);
}

/* Of the documents of a site, only the destinations and the hosts reach other hosts than gateways.
 * Most edits keep them. */
static bool changes_sites(const struct object_change *change)
{
    uint64_t difference = 0;

    for (size_t i = 0; i < change->gone_count; i++)
        difference -= view_site_digest(change->gone[i]);
    for (size_t i = 0; i < change->come_count; i++)
        difference += view_site_digest(change->come[i]);
    return difference != 0;
}

/* A reserve has what callers need. Delegates name no gateway, and so count as for the mesh. */
static bool may_be_in_reserve(const struct object *o)
{
    if (o->meta.kind->id == KIND_VIRTUAL_SERVICE)
        return virtual_service_is_for_mesh(o->spec);
    if (catalog_policy_target(o))
        return refusals_are_in(o);
    return o->meta.kind->id != KIND_CREDENTIAL && o->meta.kind->id != KIND_GATEWAY;
}

static void mark_object(struct change_set *t, const struct catalog *c, const struct object *o)
{
    const struct policy_target *target = catalog_policy_target(o);

    t->affects_reserves |= may_be_in_reserve(o);
    mark_selector(t, c, o);
    if (refusals_are_in(o))
        change_set_add(t, VIEW_REFUSALS, o->meta.ns, STR_NONE);
    if (needs_rebuild(c, o)) {
        t->all = true;
    } else if (defines_services(o)) {
        mark_offered(t, o);
        if (borrowed_rules_lender(o).n > 0) /* its callers get the document too */
            mark_host(t, o->meta.name, o->meta.ns, c->domain);
    } else if (o->meta.kind->id == KIND_PEER_AUTHENTICATION) {
        mark_selected(t, c, o, &((const struct peer_authentication *)o->spec)->selector.labels);
    } else if (o->meta.kind->id == KIND_SIDECAR) {
        const struct label_selector *s = ((const struct sidecar *)o->spec)->workload_selector;

        mark_selected(t, c, o, s ? &s->labels : NULL);
    } else if (o->meta.kind->id == KIND_GATEWAY) {
        change_set_add(t, VIEW_GATEWAYS, STR_NONE, STR_NONE);
        change_set_add(t, VIEW_OBJECT, o->meta.ns, o->meta.name);
    } else if (target) {
        mark_policy(t, c, o, target);
    } else if (o->meta.kind->id == KIND_DESTINATION_RULE) {
        mark_host(t, ((const struct destination_rule *)o->spec)->host, o->meta.ns, c->domain);
    } else if (o->meta.kind->id == KIND_CREDENTIAL || o->meta.kind->id == KIND_WORKLOAD_GROUP) {
        change_set_add(t, VIEW_OBJECT, o->meta.ns, o->meta.name);
    } else if (o->meta.kind->id == KIND_VIRTUAL_SERVICE) {
        mark_routes(t, c, o);
    }
}

bool change_set_add_objects(struct change_set *t, const struct catalog *c,
                            const struct object_change *change)
{
    const bool has_sites = changes_sites(change);
    bool are_local = true;

    for (size_t i = 0; i < change->gone_count; i++) {
        mark_object(t, c, change->gone[i]);
        if (has_sites)
            mark_published(t, c, change->gone[i]);
        are_local &= !needs_rebuild(c, change->gone[i]);
    }
    for (size_t i = 0; i < change->come_count; i++) {
        mark_object(t, c, change->come[i]);
        if (has_sites)
            mark_published(t, c, change->come[i]);
        are_local &= !needs_rebuild(c, change->come[i]);
    }
    return !are_local;
}
