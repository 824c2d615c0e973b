/* The servers of the mesh, and the routes of this one. */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/mem.h"

struct peers *peers_new(struct server_state *s)
{
    struct peers *p = MEM_NEW(struct peers);

    p->server = s;
    p->self = (struct peer_server){.id = STR("self"),
                                   .name = str_from(s->name),
                                   .advertise = str_from(s->settings.advertise),
                                   .is_self = true,
                                   .is_writer = true,
                                   .is_live = true,
                                   .is_reachable = true};
    list_init(&p->routes);
    list_init(&p->calls);
    list_init(&p->gatherings);
    return p;
}

void peers_free(struct peers *p)
{
    if (!p)
        return;
    while (!list_is_empty(&p->gatherings))
        peers_cancel(CONTAINER(p->gatherings.next, struct peer_call, link));
    while (!list_is_empty(&p->calls))
        peers_cancel(CONTAINER(p->calls.next, struct peer_call, link));
    while (!list_is_empty(&p->routes))
        list_remove(p->routes.next);
    mem_free(p);
}

size_t peers_count(const struct peers *p)
{
    (void)p;
    return 1;
}

const struct peer_server *peers_at(const struct peers *p, size_t index)
{
    return index == 0 ? &p->self : NULL;
}

const struct peer_server *peers_find(const struct peers *p, struct str id)
{
    return str_eq(id, p->self.id) ? &p->self : NULL;
}

void peers_add_route(struct peers *p, struct peer_route *route)
{
    list_push(&p->routes, &route->link);
}

void peers_remove_route(struct peer_route *route)
{
    if (route->link.next)
        list_remove(&route->link);
}

void peers_cancel(struct peer_call *call)
{
    if (call)
        call->cancel(call);
}
