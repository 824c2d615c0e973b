#include "cmd/server/change/gateway_hosts.h"

#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

struct edited_gateway {
    const struct object *object;
    struct host_grants before, after;
};

static void read_grants(struct host_grants *all, const struct object *o)
{
    const struct gateway *g = o->spec;

    for (size_t i = 0; i < g->servers_count; i++)
        host_grants_add(all, o, &g->servers[i]);
}

static const struct host_grant *grant_for(const struct host_grant *list, struct str ns)
{
    while (list && !str_eq(list->ns, ns))
        list = list->next;
    return list;
}

/* Return the wider host for all namespaces by which `ns` would keep the host, or NULL. */
static const struct host_grant *find_leftover(const struct edited_gateway *g, struct str ns,
                                              struct str host)
{
    const struct host_grant *given = grant_for(host_grants_find(&g->before, host), ns),
                            *best = host_grants_find(&g->after, host),
                            *open = grant_for(best, STR_NONE);

    return given && open && !grant_for(best, ns) && !match_host_covers(given->host, open->host)
               ? open
               : NULL;
}

static void check_binding(struct change *x, const struct edited_gateway *g, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    const struct str domain = str_from(x->to->server->settings.domain);

    for (size_t i = 0; i < vs->hosts_count; i++) {
        const struct str host = model_fqdn(x->arena, vs->hosts[i], o->meta.ns, domain);
        const struct host_grant *open = find_leftover(g, o->meta.ns, host);

        if (!open)
            continue;
        object_report(&x->findings, &g->object->meta, NULL, FIND_CONFLICT, SEVERITY_ERROR,
                      "%.*s would keep serving %.*s, because the host \"%.*s\" is for all "
                      "namespaces",
                      STR_ARG(object_label(x->arena, &o->meta)), STR_ARG(host), STR_ARG(open->host))
            ->hint = STR("delete that VirtualService first; to let it stay, apply it together "
                         "with this");
        return;
    }
}

static void check_stored(struct change *x, const struct map *edited)
{
    const struct server_state *s = x->to->server;
    struct map touched = {0};
    size_t count;
    struct object *const *stored = publish_objects(s->publish, &count);

    for (size_t i = 0; i < x->objects.count; i++)
        map_put(&touched, object_label(x->arena, &x->objects.items[i]->meta), x);
    for (size_t i = 0; i < count; i++) {
        const struct object_meta *m = &stored[i]->meta;
        const struct virtual_service *vs = stored[i]->spec;

        if (m->kind->id != KIND_VIRTUAL_SERVICE ||
            str_eq(m->ns, str_from(s->settings.root_namespace)) ||
            map_get(&touched, object_label(x->arena, m)))
            continue;
        for (size_t k = 0; k < vs->gateways_count; k++) {
            const struct edited_gateway *g =
                map_get(edited, model_gateway_ref(x->arena, vs->gateways[k], m->ns));

            if (g && !str_eq(g->object->meta.ns, m->ns))
                check_binding(x, g, stored[i]);
        }
    }
    map_done(&touched);
}

void gateway_hosts_check(struct change *x)
{
    const struct validate_index *index = publish_index(x->to->server->publish);
    const struct map_entry *e;
    struct map edited = {0};
    bool names_namespaces = false;

    for (size_t i = 0; x->restore < 0 && i < x->objects.count - x->deletion_count; i++) {
        const struct object *o = x->objects.items[i];
        const struct object *old =
            o->meta.kind->id == KIND_GATEWAY ? validate_index_find(index, &o->meta) : NULL;
        struct edited_gateway *g;

        if (!old)
            continue;
        g = ARENA_NEW(x->arena, struct edited_gateway);
        g->object = o;
        read_grants(&g->before, old);
        read_grants(&g->after, o);
        names_namespaces |= g->before.names_namespaces;
        map_put(&edited, model_service_key(x->arena, o->meta.ns, o->meta.name), g);
    }
    if (names_namespaces)
        check_stored(x, &edited);
    for (size_t i = 0; (e = map_each(&edited, &i));) {
        struct edited_gateway *g = e->value;

        host_grants_done(&g->before);
        host_grants_done(&g->after);
    }
    map_done(&edited);
}
