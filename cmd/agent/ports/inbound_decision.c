#include "cmd/agent/ports/inbound_decision.h"

#include "mesh/base/bounded.h"
#include "mesh/compile/guarded.h"
#include "mesh/snapshot/refusals.h"

/* ---- rules ---- */

static bool refuses_callers(const struct inbound_facts *f, const struct local_service *s)
{
    const struct multimap_list listeners = multimap_get(f->inbound_by_service, s->key);

    for (size_t i = 0; i < listeners.count; i++) {
        if (guarded_by_listener(f->catalog, f->self, listeners.items[i]))
            return true;
    }
    return false;
}

enum capture_access inbound_decide_access(const struct inbound_facts *f,
                                          const struct local_service *s,
                                          enum coverage_status coverage)
{
    if (coverage == COVERAGE_AWAITED)
        return CAPTURE_HELD;
    if (coverage == COVERAGE_UNKNOWN)
        return CAPTURE_CLOSED;
    for (size_t i = 0; f->listener_count > 0 && i < f->self->service_count; i++) {
        const struct local_service *own = &f->self->services[i];

        /* Its port may still be served under a former name. */
        if (((str_eq(own->name, s->name) && str_eq(own->ns, s->ns)) ||
             (s->port && own->port == s->port)) &&
            refuses_callers(f, own))
            return CAPTURE_CLOSED;
    }
    return CAPTURE_OPEN;
}

bool inbound_decide_stays_open(const struct inbound_facts *f, uint16_t port)
{
    bool stays = false;

    for (size_t i = 0; i < f->self->own_port_count; i++)
        stays |= f->self->own_ports[i] == port;
    for (size_t i = 0; i < f->self->excluded_count; i++)
        stays |= port >= f->self->excluded[i].first && port <= f->self->excluded[i].last;
    for (size_t i = 0; i < f->local->service_count; i++)
        stays |= f->local->services[i].listen.port == port;
    for (size_t i = 0; i < f->listener_count; i++) {
        const struct listener *l = f->listeners[i];

        stays |= l->is_bound && l->at.port == port && !addr_is_loopback(&l->at);
    }
    return stays || port == CAPTURE_SSH_PORT;
}

/* ---- the list ---- */

/* Returns the index of the port, or `count`. */
static size_t find_port(const struct capture_inbound *ports, size_t count, uint16_t port)
{
    size_t i = 0;

    while (i < count && ports[i].port != port)
        i++;
    return i;
}

/* Sets the members one by one: plans are compared by their bytes, padding included. */
static void set_port(struct capture_inbound *entry, uint16_t port, enum capture_access access)
{
    entry->port = port;
    entry->access = access;
}

static size_t add_captured(const struct inbound_facts *f, struct capture_inbound *ports)
{
    size_t count = 0;

    for (size_t i = 0; i < f->listener_count; i++) {
        const struct listener *l = f->listeners[i];

        if (l->kind == LISTENER_INBOUND && !l->is_bound)
            set_port(&ports[count++], l->at.port,
                     listener_refuses_callers(l) ? CAPTURE_GUARDED : CAPTURE_OPEN);
    }
    return count;
}

/* Holds or closes the port of a service whose rules are not known. Returns the new count. */
static size_t close_uncovered(const struct inbound_facts *f, const struct inbound_service *x,
                              struct capture_inbound *ports, size_t count)
{
    const struct local_service *s = x->service;
    size_t i = find_port(ports, count, s->port);

    if (x->is_at_sshd || !agent_captures_port(s) || x->coverage == COVERAGE_KNOWN)
        return count;
    set_port(&ports[i], s->port, inbound_decide_access(f, s, x->coverage));
    return MAX(count, i + 1);
}

/* Closes the port of an application that is called at another one. Returns the new count. */
static size_t close_application(const struct inbound_facts *f, const struct inbound_service *x,
                                struct capture_inbound *ports, size_t count)
{
    const uint16_t port = x->service->app.port;
    enum capture_access access;

    if (x->is_at_sshd || !x->has_local_application || find_port(ports, count, port) < count)
        return count;
    access = inbound_decide_access(f, x->service, x->coverage);
    if (access != CAPTURE_OPEN && !inbound_decide_stays_open(f, port))
        set_port(&ports[count++], port, access);
    return count;
}

size_t inbound_decide_ports(const struct inbound_facts *f, const struct inbound_service *services,
                            size_t service_count, struct capture_inbound *out)
{
    size_t count = add_captured(f, out);

    for (size_t i = 0; i < service_count; i++)
        count = close_uncovered(f, &services[i], out, count);
    for (size_t i = 0; i < service_count; i++)
        count = close_application(f, &services[i], out, count);
    return count;
}

size_t inbound_decide_closed(const struct inbound_facts *f, uint16_t port,
                             struct capture_inbound *ports, size_t count)
{
    if (count < CAPTURE_INBOUND_MAX && find_port(ports, count, port) == count &&
        !inbound_decide_stays_open(f, port))
        set_port(&NEXT_SLOT(ports, count, CAPTURE_INBOUND_MAX), port, CAPTURE_CLOSED);
    return count;
}

bool inbound_decide_exposed(const struct inbound_facts *f, const struct inbound_service *s,
                            const struct capture_inbound *ports, size_t port_count)
{
    size_t i = find_port(ports, port_count, s->service->app.port);

    if (i < port_count && (ports[i].access != CAPTURE_OPEN || !s->service->listen.family))
        return false;
    return !s->is_at_sshd && s->has_local_application &&
           inbound_decide_access(f, s->service, s->coverage) == CAPTURE_CLOSED;
}

/* ---- ports that have dropped out of the configuration ---- */

static bool is_still_owned(const struct retained_facts *f)
{
    if (f->is_served_for_owner) /* unless its rules make an exception for a port of a document */
        return f->was_declared || !(f->refuses && f->is_listed_open);
    if (f->has_moved)
        return f->has_program && (f->has_owner || f->has_heir || f->refuses);
    return !f->was_declared && f->has_owner;
}

enum retained_step inbound_decide_retained(const struct retained_facts *f)
{
    if (f->must_stay_open)
        return RETAINED_FORGET;
    if (f->is_declared) /* it may not be captured yet */
        return f->refuses && f->was_guarded && !f->is_listed ? RETAINED_GUARD : RETAINED_REMEMBER;
    if (!is_still_owned(f))
        return RETAINED_FORGET;
    if (f->is_served && !f->is_served_for_owner)
        return f->refuses && (f->was_declared || f->has_owner) ? RETAINED_CLOSE : RETAINED_FORGET;
    return f->refuses && !f->is_listed ? RETAINED_GUARD : RETAINED_REMEMBER;
}
