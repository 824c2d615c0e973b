#include "cmd/agent/ports/container_decision.h"

#include "mesh/schema/model.h"

struct container_facts container_closed_place(struct container_place place)
{
    static const struct local_service none;

    return (struct container_facts){.service = &none, .place = place, .access = CAPTURE_CLOSED};
}

/* ---- the addresses of containers ---- */

static bool has_address(const struct container *x, const struct addr *at)
{
    for (size_t i = 0; i < x->address_count; i++) {
        if (addr_same_ip(&x->addresses[i], at))
            return true;
    }
    return false;
}

struct container_place container_decide_place(struct container_place place, uint16_t port,
                                              const struct published_ports *published)
{
    if (!place.is_published || published_ports_families(published, port) == 0)
        return place;
    for (size_t i = 0; i < published->count; i++) {
        if (published->items[i].port == port &&
            has_address(place.container, &published->items[i].to))
            return place;
    }
    return (struct container_place){0};
}

/* Is the port published at loopback alone? The runtime's proxy must then reach it. At other
 * addresses it would relay strangers. */
static bool is_published_for_host(const struct container *x, uint16_t port)
{
    unsigned reaches = 0;

    for (size_t i = 0; i < x->binding_count; i++)
        reaches |= x->bindings[i].port == port ? BIT(x->bindings[i].reach) : 0;
    return reaches == BIT(CONTAINER_AT_LOOPBACK);
}

static struct capture_container guard_at(const struct container_facts *f, struct addr at,
                                         uint16_t port, bool is_private)
{
    at.port = port;
    return (struct capture_container){
        .at = at, .is_held = f->access == CAPTURE_HELD, .is_private = is_private};
}

/* Is it a task of Nomad to which NAT alone leads? The programs of its host include other jobs. */
static bool is_forwarded_task(const struct local_service *s,
                              const struct published_ports *published)
{
    return s->consul.n > 0 && model_has_callers(s) && !addr_is_loopback(&s->app) &&
           published_ports_families(published, s->port) > 0;
}

/* The runtime's own proxy calls a published port for programs of the host, so they stay allowed. */
size_t container_decide_guards(const struct container_facts *f,
                               const struct published_ports *published,
                               struct capture_container out[CONTAINER_GUARDS_MAX])
{
    const struct local_service *s = f->service;
    const struct container_place place = container_decide_place(f->place, s->port, published);
    const struct container *x = place.container;
    const bool is_task = is_forwarded_task(s, published);
    size_t count = 0;

    assert(published->count + CONTAINER_ADDRESSES_MAX <= CONTAINER_GUARDS_MAX);
    if (s->is_gateway || f->access == CAPTURE_OPEN)
        return 0;
    for (size_t i = 0; x && i < x->address_count; i++)
        out[count++] =
            guard_at(f, x->addresses[i], place.port,
                     is_task || (!place.is_published && !is_published_for_host(x, place.port)));
    if (!x && f->is_direct)
        out[count++] = guard_at(f, s->app, s->app.port, true);
    for (size_t i = 0; i < published->count; i++) {
        const struct published_port *p = &published->items[i];

        if (p->port == s->port)
            out[count++] = guard_at(f, p->to, p->to.port, is_task);
    }
    return count;
}

void container_decide_fates(const struct call_facts *f, struct alias *out)
{
    const bool may_capture = f->has_service && f->is_in_network && out->at.port != CAPTURE_SSH_PORT;

    out->containers = may_capture && f->takes_neighbours ? ALIAS_CAPTURED : ALIAS_REFUSED;
    if (!f->is_private)
        out->host = ALIAS_IGNORED;
    else
        out->host = may_capture && !f->may_be_relayed ? ALIAS_CAPTURED : ALIAS_REFUSED;
}

/* ---- the ports of the host at which they are published ---- */

/* The containers of a pod have the same addresses and published ports. */
bool container_has_place(const struct container *x, struct container_place place)
{
    const struct container *y = place.container;

    return y == x || (y && x->address_count > 0 && y->address_count > 0 &&
                      addr_same_ip(&x->addresses[0], &y->addresses[0]));
}

enum port_claim container_decide_claim(const struct container *x, const struct container_binding *b,
                                       const struct container_facts *services, size_t count)
{
    for (size_t i = 0; b->reach != CONTAINER_AT_LOOPBACK && i < count; i++) {
        const struct container_place place = services[i].place;

        if (!container_has_place(x, place) || place.port != b->port ||
            (b->reach == CONTAINER_AT_ONE && !place.is_published))
            continue;
        switch (services[i].access) {
        case CAPTURE_OPEN:
            return CLAIM_OPEN;
        case CAPTURE_HELD:
            return CLAIM_UNDECIDED;
        case CAPTURE_GUARDED:
        case CAPTURE_CLOSED:
            return CLAIM_CLOSED;
        }
    }
    return CLAIM_OPEN;
}

bool container_decide_stays_closed(const struct closed_port_facts *f, int64_t now_ms,
                                   int64_t *listened_since_ms)
{
    if (f->claim == CLAIM_OPEN || f->has_other_use || !f->may_guard)
        return false;
    if (f->claim != CLAIM_NONE || !f->has_listener) {
        *listened_since_ms = 0;
        return true;
    }
    if (!*listened_since_ms)
        *listened_since_ms = now_ms;
    return !f->are_containers_known || now_ms - *listened_since_ms < CONTAINER_LISTENER_MS;
}
