#include "cmd/server/explain/compiled_views.h"

#include "cmd/server/publish/presence.h"
#include "mesh/base/mem.h"
#include "mesh/compile/compile.h"
#include "store/records/registry.h"

#define TRIM_AT 48u /* enough for a caller, and the endpoints that are judged of two services */

struct compiled_view {
    struct host_view view;
    bool has_names;
    struct map names; /* -> struct str, the key of a service */
};

static struct compiled_view *compile_view(struct compiled_views *c, const struct registry_host *h,
                                          const struct map *services, struct err *err)
{
    struct compiled_view *v = MEM_NEW(struct compiled_view);

    if (host_view_make_calling(c->server, c->all, h, presence_network(c->server->presences, h->id),
                               services, &v->view, err) == 0)
        return v;
    mem_free(v);
    return NULL;
}

static void free_view(struct compiled_view *v)
{
    if (!v)
        return;
    map_done(&v->names);
    host_view_done(&v->view);
    mem_free(v);
}

/* If the rules of one service cannot be compiled, the calls of the others are judged one by one. */
static const struct compiled_view *find_shared(struct compiled_views *c,
                                               const struct registry_host *h, struct str service)
{
    struct err ignored;

    if (!map_get(&c->expected, service))
        return NULL;
    if (!c->shared)
        c->shared = compile_view(c, h, &c->expected, &ignored);
    if (!c->shared)
        compiled_views_forget_calls(c);
    return c->shared && str_eq(c->shared->view.self.host_id, h->id) ? c->shared : NULL;
}

const struct host_view *compiled_views_get(struct compiled_views *c, const struct registry_host *h,
                                           struct str service, struct err *err)
{
    const struct compiled_view *shared = find_shared(c, h, service);
    struct map services = {0};
    struct compiled_view *v;
    struct arena a;
    struct str key;

    if (shared)
        return &shared->view;
    arena_init(&a);
    key = arena_printf(&a, "%.*s %.*s", STR_ARG(h->id), STR_ARG(service));
    v = map_get(&c->by_key, key);
    if (!v && service.n > 0)
        map_put(&services, service, c);
    if (!v && (v = compile_view(c, h, &services, err)))
        map_put(&c->by_key, key, v);
    map_done(&services);
    arena_done(&a);
    return v ? &v->view : NULL;
}

static void add_name(void *arg, const struct compile_name *n)
{
    struct compiled_view *v = arg;
    struct str *key;

    if (map_get(&v->names, n->name))
        return;
    key = ARENA_NEW(&v->view.arena, struct str);
    *key = arena_str(&v->view.arena, n->service_key);
    map_put(&v->names, n->name, key);
}

struct str compiled_views_resolve(const struct host_view *view, struct str name)
{
    /* The names are an index that is made on first use. */
    struct compiled_view *v =
        CONTAINER((struct host_view *)(uintptr_t)view, struct compiled_view, view);
    const struct str *key;

    if (!v->has_names)
        compile_names(&view->catalog, &view->self, add_name, v);
    v->has_names = true;
    key = map_get(&v->names, name);
    if (!key) {
        const struct compile_name entry = {
            .name = name,
            .service_key = compile_entry_for(&view->catalog, &view->self, name, &v->view.arena)};

        add_name(v, &entry);
        return entry.service_key;
    }
    return *key;
}

void compiled_views_expect(struct compiled_views *c, struct str service)
{
    if (service.n > 0)
        map_put(&c->expected, service, c);
}

void compiled_views_forget_calls(struct compiled_views *c)
{
    free_view(c->shared);
    c->shared = NULL;
    map_done(&c->expected);
}

static void free_views(struct compiled_views *c, struct str kept_key)
{
    struct compiled_view *kept = map_del(&c->by_key, kept_key);
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&c->by_key, &i));)
        free_view(e->value);
    map_done(&c->by_key);
    if (kept)
        map_put(&c->by_key, kept_key, kept);
}

void compiled_views_trim(struct compiled_views *c, const struct registry_host *kept)
{
    struct arena a;

    if (c->by_key.count < TRIM_AT)
        return;
    arena_init(&a);
    free_views(c, arena_printf(&a, "%.*s ", STR_ARG(kept->id)));
    arena_done(&a);
}

void compiled_views_done(struct compiled_views *c)
{
    compiled_views_forget_calls(c);
    free_views(c, STR_NONE);
}
