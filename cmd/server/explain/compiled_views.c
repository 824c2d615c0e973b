#include "cmd/server/explain/compiled_views.h"

#include "cmd/server/publish/presence.h"
#include "mesh/base/mem.h"
#include "store/records/registry.h"

#define TRIM_AT 48u /* enough for a caller, and the endpoints that are judged of two services */

static struct host_view *compile_view(struct compiled_views *c, const struct registry_host *h,
                                      struct str service, struct err *err)
{
    struct host_view *v = MEM_NEW(struct host_view);

    if (host_view_make(c->server, c->all, h, presence_network(c->server->presences, h->id), service,
                       v, err) == 0)
        return v;
    mem_free(v);
    return NULL;
}

const struct host_view *compiled_views_get(struct compiled_views *c, const struct registry_host *h,
                                           struct str service, struct err *err)
{
    struct host_view *v;
    struct arena a;
    struct str key;

    arena_init(&a);
    key = arena_printf(&a, "%.*s %.*s", STR_ARG(h->id), STR_ARG(service));
    v = map_get(&c->by_key, key);
    if (!v) {
        v = compile_view(c, h, service, err);
        if (v)
            map_put(&c->by_key, key, v);
    }
    arena_done(&a);
    return v;
}

void compiled_views_trim(struct compiled_views *c)
{
    if (c->by_key.count >= TRIM_AT)
        compiled_views_done(c);
}

void compiled_views_done(struct compiled_views *c)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&c->by_key, &i));) {
        host_view_done(e->value);
        mem_free(e->value);
    }
    map_done(&c->by_key);
    map_init(&c->by_key);
}
