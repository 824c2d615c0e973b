/* Update the shared parts of views after a change: keep what is unchanged, and rebuild the rest. */
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/catalog/listing.h"
#include "mesh/catalog/parts.h"
#include "mesh/document/decode.h"
#include "mesh/view/view_parts.h"

#define SHARED_KINDS 3u /* of the resources of a service in a shared view */

static void mark_service(struct change_set *t, const struct catalog *all, struct str key)
{
    struct str fqdn = key, ns;
    struct arena a;

    if (!str_cut(&fqdn, '/', &ns))
        return;
    arena_init(&a);
    change_set_add(t, VIEW_HOST, model_fqdn(&a, fqdn, ns, all->domain), STR_NONE);
    change_set_add(t, VIEW_SERVICES, STR_NONE, STR_NONE);
    arena_done(&a);
}

static bool drop_rule(struct host_class *a, const struct object *o)
{
    size_t i = 0;

    while (i < a->orphan_rule_count && a->orphan_rules[i] != o)
        i++;
    if (i == a->orphan_rule_count)
        return false;
    a->orphan_rule_count--;
    memmove(&a->orphan_rules[i], &a->orphan_rules[i + 1],
            (a->orphan_rule_count - i) * sizeof(*a->orphan_rules));
    return true;
}

static void select_host_class(struct view_builder *x, const struct host_class *a)
{
    x->scope = &a->scope;
    x->namespaces = a->namespaces;
    x->namespace_count = a->namespace_count;
    x->to.network = a->network;
    x->wants_listings = a->wants_listings;
}

/* ---- services have changed, or their endpoints ---- */

static bool same_rules(const struct host_class *a, const struct host_class *b)
{
    return a->orphan_rule_count == b->orphan_rule_count &&
           (a->orphan_rule_count == 0 ||
            memcmp(a->orphan_rules, b->orphan_rules,
                   a->orphan_rule_count * sizeof(*a->orphan_rules)) == 0);
}

/* Rebuild the host classes that have members. */
static void renew_host_classes(struct view_builder *x, struct change_set *t)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&x->cache->former->host_classes, &i));) {
        struct host_class *from = e->value;
        const struct host_class *a;

        if (from->view->refs == 1)
            continue;
        a = host_class_renew(x, from);
        if (!same_rules(a, from))
            change_set_add(t, VIEW_HOST_CLASS, a->key, STR_NONE);
        else if (a->view != from->view)
            change_set_announce(t, a->key);
    }
}

static void compare(struct view_builder *x, struct str id, const struct resource *before,
                    struct str key, void (*put)(struct view_out *x, const struct service *s),
                    struct change_set *t)
{
    const struct service *s = map_get(&x->all->by_service, key);

    if (s)
        put(&x->to, s);
    if (!s || view_cache_get(x->cache, id, 0) != before)
        mark_service(t, x->all, key);
}

/* Compare the resources that some agent holds. */
static void compare_texts(struct view_builder *x, struct change_set *t)
{
    static const struct {
        struct str prefix;
        void (*put)(struct view_out *x, const struct service *s);
    } kinds[] = {
        {STR("service/"), view_put_service},
        {STR("endpoints/"), view_put_endpoints},
    };
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&x->cache->former->texts, &i));) {
        const struct resource *before = ((const struct view_text *)e->value)->resource;

        for (size_t k = 0; before->refs > 1 && k < COUNT(kinds); k++) {
            if (str_starts(e->key, kinds[k].prefix))
                compare(x, e->key, before, str_sub(e->key, kinds[k].prefix.n, e->key.n),
                        kinds[k].put, t);
        }
    }
}

static void mark_new_services(struct view_builder *x, struct change_set *t)
{
    for (size_t i = 0; i < x->all->service_count; i++) {
        struct str key = x->all->services[i]->key;

        if (!map_get(&x->cache->former->texts,
                     arena_printf(&x->arena, "service/%.*s", STR_ARG(key))))
            mark_service(t, x->all, key);
    }
}

void view_cache_renew(struct view_cache *x, const struct catalog *all, struct change_set *t)
{
    struct view_builder b = {.all = all, .cache = x};
    struct resources set;

    /* Texts of services with private workloads or several networks differ by who reads them. */
    if (!x->former || x->has_variants || x->former->has_variants)
        t->all = true;
    if (t->all) /* everything is then rebuilt on demand */
        return;
    resources_init(&set);
    b.to.set = &set;
    view_begin(&b);
    renew_host_classes(&b, t);
    compare_texts(&b, t);
    mark_new_services(&b, t);
    view_end(&b);
    resources_done(&set);
}

/* ---- some services were added, replaced or removed ---- */

static void forget_text(struct view_cache *x, struct str id)
{
    struct view_text *t = map_del(&x->texts, id);

    if (t)
        resource_unref(t->resource);
}

static struct str id_of(struct view_builder *x, const char *what, const struct service *s)
{
    return arena_printf(&x->arena, "%s/%.*s", what, STR_ARG(s->key));
}

/* Encode a resource again if an agent holds it. Returns true if it has changed or may have. */
static bool renew_text(struct view_builder *x, const char *what, const struct service *s,
                       void (*put)(struct view_out *x, const struct service *s))
{
    struct str id = id_of(x, what, s);
    struct view_text *before = map_del(&x->cache->texts, id), *now;
    struct resource *old = before ? before->resource : NULL;
    bool differs = true;

    if (old && old->refs > 1) {
        put(&x->to, s);
        now = map_get(&x->cache->texts, id);
        differs = !now || !resource_same(now->resource, old);
        if (!differs) { /* views are compared by their pointers */
            struct resource *same = now->resource;

            now->resource = old;
            old = same;
        }
    }
    resource_unref(old);
    return differs;
}

/* Returns true if an agent holds the listing, and it has changed. */
static bool follow_listing(struct view_builder *x, const struct service_change *change)
{
    const struct service *s = change->service;
    struct str id = id_of(x, LISTING_KIND, s);
    const struct resource *before = view_cache_get(x->cache, id, 0);
    bool is_held = before && before->refs > 1;

    if (!change->is_gone)
        return renew_text(x, LISTING_KIND, s, view_put_listing) && is_held;
    forget_text(x->cache, id);
    return is_held;
}

/* Returns true if the lists of services may have changed. */
static bool follow_texts(struct view_builder *x, const struct service_change *change,
                         struct change_set *t)
{
    const struct service *s = change->service;
    bool is_other = true;

    if (change->is_gone || change->has_other_members)
        forget_text(x->cache, id_of(x, "members", s));
    if (change->is_gone) {
        forget_text(x->cache, id_of(x, "service", s));
        forget_text(x->cache, id_of(x, "endpoints", s));
    } else {
        const struct resource *endpoints = view_cache_get(x->cache, id_of(x, "endpoints", s), 0);
        bool is_called = endpoints && endpoints->refs > 1;

        is_other = renew_text(x, "service", s, view_put_service);
        if (renew_text(x, "endpoints", s, view_put_endpoints) && is_called)
            mark_service(t, x->all, s->key);
    }
    if (is_other)
        mark_service(t, x->all, s->key);
    return follow_listing(x, change) || is_other || change->has_other_members;
}

/* A rule goes to the whole host class as long as that sees no service with its host name. Returns
 * true if this has changed. */
static bool follow_orphan_rules(struct view_builder *x, struct host_class *a,
                                const struct service *s)
{
    struct concerned c =
        catalog_rules_of(x->all, model_fqdn(&x->arena, s->fqdn, s->ns, x->all->domain));
    const struct object *o;
    bool differs = false;

    while ((o = catalog_next_rule(&c))) {
        bool had = drop_rule(a, o), has = host_class_has_rule(x, o);

        if (has)
            host_class_add_rule(a, o);
        differs |= had != has;
    }
    return differs;
}

static void follow_services(struct view_builder *x, struct host_class *a,
                            const struct service_change *changes, size_t count, struct str *ids,
                            struct change_set *t)
{
    struct shared_view *before = a->view;

    select_host_class(x, a);
    resources_done(x->to.set);
    for (size_t i = 0; i < count; i++) {
        if (!changes[i].is_gone)
            host_class_put_service(x, changes[i].service);
        if (follow_orphan_rules(x, a, changes[i].service))
            change_set_add(t, VIEW_HOST_CLASS, a->key, STR_NONE);
    }
    a->view = shared_view_replace(before, ids, SHARED_KINDS * count, x->to.set);
    if (a->view != before)
        change_set_announce(t, a->key);
    shared_view_retire(before);
}

void view_cache_update_services(struct view_cache *x, const struct catalog *all,
                                struct service_change *changes, size_t count, struct change_set *t)
{
    struct view_builder b = {.all = all, .cache = x};
    const struct map_entry *e;
    struct resources set;
    size_t listed = 0;
    struct str *ids;

    resources_init(&set);
    b.to.set = &set;
    view_begin(&b);
    ids = ARENA_ARRAY(&b.arena, SHARED_KINDS * count + 1, struct str);
    for (size_t i = 0; i < count; i++) {
        if (!follow_texts(&b, &changes[i], t))
            continue;
        ids[SHARED_KINDS * listed] = id_of(&b, "service", changes[i].service);
        ids[SHARED_KINDS * listed + 1] = id_of(&b, "members", changes[i].service);
        ids[SHARED_KINDS * listed + 2] = id_of(&b, LISTING_KIND, changes[i].service);
        changes[listed++] = changes[i];
    }
    for (size_t i = 0; listed > 0 && (e = map_each(&x->host_classes, &i));) {
        struct host_class *a = e->value;

        if (a->view->refs == 1) /* the host class has no members */
            host_class_done(map_del(&x->host_classes, e->key));
        else
            follow_services(&b, a, changes, listed, ids, t);
    }
    view_end(&b);
    resources_done(&set);
}

/* ---- documents have changed, and no service so far ---- */

static void forget_object(struct view_cache *x, const struct object *o, struct arena *a)
{
    forget_text(x, arena_printf(a, "object/%s/%.*s/%.*s", o->meta.kind->name, STR_ARG(o->meta.ns),
                                STR_ARG(o->meta.name)));
}

static bool follow_host_class(struct view_builder *x, struct host_class *a,
                              const struct object_change *change)
{
    bool is_touched = false;

    select_host_class(x, a);
    for (size_t i = 0; i < change->gone_count; i++)
        is_touched |= drop_rule(a, change->gone[i]);
    for (size_t i = 0; i < change->come_count; i++) {
        if (!host_class_has_rule(x, change->come[i]))
            continue;
        host_class_add_rule(a, change->come[i]);
        is_touched = true;
    }
    return is_touched;
}

/* The host classes of a Sidecar are made again when their hosts ask for their views. */
static void drop_host_classes(struct view_cache *x, const struct object *sidecar,
                              struct change_set *t)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&x->host_classes, &i));) {
        const struct host_class *a = e->value;

        if (a->scope.object != sidecar)
            continue;
        change_set_add(t, VIEW_HOST_CLASS, a->key, STR_NONE);
        host_class_done(map_del(&x->host_classes, a->key));
    }
}

void view_cache_update_documents(struct view_cache *x, const struct catalog *all,
                                 const struct object_change *change, struct change_set *t)
{
    struct view_builder b = {.all = all, .cache = x};
    const struct map_entry *e;

    view_begin(&b);
    for (size_t i = 0; i < change->gone_count; i++) {
        forget_object(x, change->gone[i], &b.arena);
        view_cache_index(x, change->gone[i], false);
        if (change->gone[i]->meta.kind->id == KIND_SIDECAR)
            drop_host_classes(x, change->gone[i], t);
    }
    for (size_t i = 0; i < change->come_count; i++)
        view_cache_index(x, change->come[i], true);
    for (size_t i = 0; (e = map_each(&x->host_classes, &i));) {
        if (follow_host_class(&b, e->value, change))
            change_set_add(t, VIEW_HOST_CLASS, e->key, STR_NONE);
    }
    view_end(&b);
}
