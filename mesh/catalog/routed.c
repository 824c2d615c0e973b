#include "mesh/catalog/routed.h"

#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/kinds/service.h"
#include "mesh/schema/role.h"

/* Return the port of the service that leads to the workload's registered one, or 0. */
static uint16_t find_port(const struct service *s, const struct workload *w)
{
    for (size_t i = 0; i < w->port_count && i < s->port_count; i++) {
        if (w->ports[i].target_port == w->registered_port && !w->ports[i].is_anothers)
            return s->ports[i].number;
    }
    return 0;
}

static bool is_listed(const struct service *s, const struct service_document *d,
                      const struct workload *w)
{
    bool is = d->ports_count == 0;

    for (size_t i = 0; i < w->port_count && i < s->port_count; i++) {
        for (size_t k = 0; w->ports[i].target_port == w->registered_port && k < d->ports_count; k++)
            is |= d->ports[k].port == s->ports[i].number && !w->ports[i].is_anothers;
    }
    return is;
}

/* A name for replicas must not take the calls of an instance that has become the primary. */
static bool may_have_other_role(const struct workload *w)
{
    return role_is_set(&w->labels) && !role_is_exclusive(&w->labels) && w->withdrawn.n > 0;
}

static int compare_addresses(const void *x, const void *y)
{
    const struct routed_address *a = x, *b = y;
    const int order = addr_order(&a->at, &b->at);

    return order ? order : str_cmp(a->network, b->network);
}

void routed_find_addresses(struct service *s, const struct service_document *d, struct arena *a)
{
    size_t room = 1;

    if (!s->routes_by_address)
        return;
    for (size_t i = 0; i < s->workload_count; i++)
        room += 1 + s->workloads[i]->other_address_count;
    s->routed = ARENA_ARRAY(a, room, struct routed_address);
    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];
        const uint16_t port =
            w->host_id.n && !may_have_other_role(w) && is_listed(s, d, w) ? find_port(s, w) : 0;

        for (size_t k = 0; port && k <= w->other_address_count; k++)
            NEXT_SLOT(s->routed, s->routed_count, room) = (struct routed_address){
                addr_with_port(k ? w->other_addresses[k - 1] : w->address, w->registered_port),
                w->network, port};
    }
    qsort(s->routed, s->routed_count, sizeof(*s->routed), compare_addresses);
}

const struct former_address *routed_find_former(const struct self *self, const struct service *s)
{
    return s->routed_count > 0 && self->former_addresses ? map_get(self->former_addresses, s->key)
                                                         : NULL;
}
