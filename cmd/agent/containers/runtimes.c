#include "cmd/agent/containers/runtimes.h"

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/containers/containers.h"
#include "mesh/os/local_address.h"
#include "mesh/schema/model.h"

const struct container_list *runtimes_list(const struct runtimes *r)
{
    static const struct container_list none;

    return r ? &r->list : &none;
}

bool runtimes_are_known(const struct runtimes *r)
{
    return r && !*r->lost && r->list.error.n == 0;
}

const struct container *runtimes_find(const struct runtimes *r, const struct local_service *s)
{
    for (size_t i = 0; r && i < r->list.count; i++) {
        if (r->list.items[i].host_port == s->port && str_eq(r->list.items[i].id, s->instance))
            return &r->list.items[i];
    }
    return NULL;
}

static bool is_published_at(const struct container_binding *b, const struct addr *app)
{
    return b->host_port == app->port &&
           (addr_same_ip(&b->at, app) ||
            (b->reach == CONTAINER_AT_ALL &&
             (addr_is_loopback(app) || addr_is_any(app) || local_address_exists(app))));
}

struct container_place container_place_in(const struct container *x, const struct local_service *s)
{
    if (s->is_gateway || !s->app.port)
        return (struct container_place){0};
    for (size_t i = 0; i < x->address_count; i++) {
        if (addr_same_ip(&x->addresses[i], &s->app))
            return (struct container_place){x, s->app.port, false};
    }
    for (size_t i = 0; i < x->binding_count; i++) {
        if (is_published_at(&x->bindings[i], &s->app))
            return (struct container_place){x, x->bindings[i].port, true};
    }
    return (struct container_place){0};
}

struct container_place runtimes_place(const struct runtimes *r, const struct local_service *s)
{
    struct container_place place = {runtimes_find(r, s), s->app.port, false};

    for (size_t i = 0; r && i < r->list.count && !place.container; i++)
        place = container_place_in(&r->list.items[i], s);
    return place;
}

void runtimes_plan(struct runtimes *r, struct containers *networks, struct capture_plan *p)
{
    containers_set_listed(networks, r ? r->listed_ms(r) : INT64_MAX);
    containers_plan(networks, p);
    if (r)
        r->plan(r, p);
    else /* no list would end the wait */
        p->starting_count = 0;
}
