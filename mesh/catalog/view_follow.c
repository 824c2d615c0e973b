/* What views have in common, when the mesh has changed: kept where it is as before, and made again where it is not. */
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/view_parts.h"
#include "mesh/document/decode.h"

static void touch_service(struct touched *t, const struct catalog *all, struct str key)
{
    struct str fqdn = key, ns;
    struct arena a;

    if (!str_cut(&fqdn, '/', &ns))
        return;
    arena_init(&a);
    touched_add(t, VIEW_HOST, model_fqdn(&a, fqdn, ns, all->domain), STR_NONE);
    touched_add(t, VIEW_GATEWAYS, STR_NONE, STR_NONE);
    arena_done(&a);
}

/* ---- services have changed, or their endpoints ---- */

static bool same_rules(const struct audience *a, const struct audience *b)
{
    return a->nobody_count == b->nobody_count &&
           (a->nobody_count == 0 || memcmp(a->nobodys, b->nobodys, a->nobody_count * sizeof(*a->nobodys)) == 0);
}

/* Audiences that somebody is in. */
static void renew_audiences(struct view_builder *x, struct touched *t)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&x->cache->former->audiences, &i));) {
        struct audience *from = e->value;
        const struct audience *a;

        if (from->view->refs == 1)
            continue;
        a = audience_renew(x, from);
        if (a->view != from->view || !same_rules(a, from))
            touched_add(t, VIEW_AUDIENCE, a->key, STR_NONE);
    }
}

static void compare(struct view_builder *x, struct str id, const struct resource *before, struct str key,
                    void (*put)(struct view_out *x, const struct service *s), struct touched *t)
{
    const struct service *s = map_get(&x->all->by_service, key);

    if (s)
        put(&x->to, s);
    if (!s || view_cache_get(x->cache, id, 0) != before)
        touch_service(t, x->all, key);
}

/* Those that somebody has. */
static void compare_texts(struct view_builder *x, struct touched *t)
{
    static const struct {
        struct str prefix;
        void (*put)(struct view_out *x, const struct service *s);
    } kinds[] = {
        {STR("service/"),   view_put_service  },
        {STR("endpoints/"), view_put_endpoints},
    };
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&x->cache->former->texts, &i));) {
        const struct resource *before = ((const struct view_text *)e->value)->resource;

        for (size_t k = 0; before->refs > 1 && k < COUNT(kinds); k++) {
            if (str_starts(e->key, kinds[k].prefix))
                compare(x, e->key, before, str_sub(e->key, kinds[k].prefix.n, e->key.n), kinds[k].put, t);
        }
    }
}

static void touch_new_services(struct view_builder *x, struct touched *t)
{
    for (size_t i = 0; i < x->all->service_count; i++) {
        struct str key = x->all->services[i]->key;

        if (!map_get(&x->cache->former->texts, arena_printf(&x->arena, "service/%.*s", STR_ARG(key))))
            touch_service(t, x->all, key);
    }
}

void view_cache_renew(struct view_cache *x, const struct catalog *all, struct touched *t)
{
    struct view_builder b = {.all = all, .cache = x};
    struct resources set;

    /* Texts of services with hosts in other networks differ by who reads them. */
    if (!x->former || x->has_networks || x->former->has_networks)
        t->all = true;
    if (t->all) /* then it is made as somebody wants it */
        return;
    resources_init(&set);
    b.to.set = &set;
    view_begin(&b);
    renew_audiences(&b, t);
    compare_texts(&b, t);
    touch_new_services(&b, t);
    view_end(&b);
    resources_done(&set);
}

/* ---- some services were replaced ---- */

static void forget_text(struct view_cache *x, struct str id)
{
    struct view_text *t = map_del(&x->texts, id);

    if (t)
        resource_unref(t->resource);
}

/* Make the text again that somebody has. True: it reads otherwise. */
static bool renew_text(struct view_builder *x, const char *what, const struct service *s, void (*put)(struct view_out *x, const struct service *s))
{
    struct str id = arena_printf(&x->arena, "%s/%.*s", what, STR_ARG(s->key));
    struct view_text *before = map_del(&x->cache->texts, id), *now;
    struct resource *old = before ? before->resource : NULL;
    bool differs = false;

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

static void follow_audiences(struct view_builder *x, struct touched *t)
{
    struct map *all = &x->cache->audiences;
    struct audience **list = ARENA_ARRAY(&x->arena, all->count + 1, struct audience *);
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(all, &i));)
        list[count++] = e->value;
    for (size_t i = 0; i < count; i++) {
        struct audience *from = list[i];
        const struct audience *a;

        if (from->view->refs == 1) { /* nobody is in it */
            map_del(all, from->key);
        } else {
            a = audience_renew(x, from);
            if (a->view != from->view || !same_rules(a, from))
                touched_add(t, VIEW_AUDIENCE, a->key, STR_NONE);
        }
        audience_done(from);
    }
}

void view_cache_take_services(struct view_cache *x, const struct catalog *all, const struct service_change *changes, size_t count,
                              struct touched *t)
{
    struct view_builder b = {.all = all, .cache = x};
    bool do_lists_change = false;
    struct resources set;

    resources_init(&set);
    b.to.set = &set;
    view_begin(&b);
    for (size_t i = 0; i < count; i++) {
        const struct service *s = changes[i].service;
        bool is_other = renew_text(&b, "service", s, view_put_service);

        do_lists_change |= is_other || changes[i].has_other_members;
        if (changes[i].has_other_members)
            forget_text(x, arena_printf(&b.arena, "members/%.*s", STR_ARG(s->key)));
        if (renew_text(&b, "endpoints", s, view_put_endpoints) || is_other)
            touch_service(t, all, s->key);
    }
    if (do_lists_change)
        follow_audiences(&b, t);
    view_end(&b);
    resources_done(&set);
}

/* ---- rules have changed, and no service ---- */

static void forget_object(struct view_cache *x, const struct object *o, struct arena *a)
{
    forget_text(x, arena_printf(a, "object/%s/%.*s/%.*s", o->meta.kind->name, STR_ARG(o->meta.ns), STR_ARG(o->meta.name)));
}

static bool drop_rule(struct audience *a, const struct object *o)
{
    size_t i = 0;

    while (i < a->nobody_count && a->nobodys[i] != o)
        i++;
    if (i == a->nobody_count)
        return false;
    a->nobody_count--;
    memmove(&a->nobodys[i], &a->nobodys[i + 1], (a->nobody_count - i) * sizeof(*a->nobodys));
    return true;
}

static bool follow_audience(struct view_builder *x, struct audience *a, const struct object_change *change)
{
    bool is_touched = false;

    x->scope = &a->scope;
    x->namespaces = a->namespaces;
    x->namespace_count = a->namespace_count;
    for (size_t i = 0; i < change->gone_count; i++)
        is_touched |= drop_rule(a, change->gone[i]);
    for (size_t i = 0; i < change->come_count; i++) {
        if (!audience_has_rule(x, change->come[i]))
            continue;
        audience_add_rule(a, change->come[i]);
        is_touched = true;
    }
    return is_touched;
}

void view_cache_take_rules(struct view_cache *x, const struct catalog *all, const struct object_change *change, struct touched *t)
{
    struct view_builder b = {.all = all, .cache = x};
    const struct map_entry *e;

    view_cache_index(x, all);
    view_begin(&b);
    for (size_t i = 0; i < change->gone_count; i++)
        forget_object(x, change->gone[i], &b.arena);
    for (size_t i = 0; (e = map_each(&x->audiences, &i));) {
        if (follow_audience(&b, e->value, change))
            touched_add(t, VIEW_AUDIENCE, e->key, STR_NONE);
    }
    view_end(&b);
}
