#include "cmd/agent/ports/inbound_ports.h"

#include "cmd/agent/ports/ssh_ports.h"
#include "cmd/agent/state/coverage.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/refusals.h"

struct port_list {
    struct capture_inbound *items;
    size_t count;
};

/* ---- rules ---- */

/* The port that the agent has chosen for a container is STRICT also where the documents say
 * PERMISSIVE. That alone closes no other port. */
static bool has_refusing_rules(const struct agent_state *a, const struct local_service *s,
                               const struct listener *l)
{
    const struct catalog *c = &a->catalog;
    struct listener declared = *l;

    for (size_t i = 0; i < a->self.service_count; i++) {
        const struct local_service *own = &a->self.services[i];

        if (own->port == l->at.port && container_port_is_chosen(&own->labels, own->port))
            declared.mtls = (enum mtls_mode)catalog_mtls_mode(
                c->objects, c->object_count, c->root_namespace, s->ns, &own->labels, own->port);
    }
    return listener_refuses_callers(&declared);
}

static bool refuses_callers(const struct agent_state *a, const struct local_service *s)
{
    for (size_t i = 0; i < a->snapshot->listener_count; i++) {
        const struct listener *l = a->snapshot->listeners[i];

        if (l->kind == LISTENER_INBOUND && str_eq(l->service, s->key) &&
            has_refusing_rules(a, s, l))
            return true;
    }
    return false;
}

enum capture_access inbound_access_of(const struct agent_state *a, const struct local_service *s)
{
    enum coverage_status status = coverage_status(a->coverage, s);

    if (status != COVERAGE_KNOWN)
        return status == COVERAGE_AWAITED ? CAPTURE_HELD : CAPTURE_CLOSED;
    for (size_t i = 0; a->snapshot && i < a->self.service_count; i++) {
        const struct local_service *own = &a->self.services[i];

        if (str_eq(own->name, s->name) && str_eq(own->ns, s->ns))
            return refuses_callers(a, own) ? CAPTURE_CLOSED : CAPTURE_OPEN;
    }
    return CAPTURE_OPEN;
}

/* ---- the list ---- */

static struct capture_inbound *find_port(const struct port_list *l, uint16_t port)
{
    for (size_t i = 0; i < l->count; i++) {
        if (l->items[i].port == port)
            return &l->items[i];
    }
    return NULL;
}

static void add_captured(struct port_list *ports, const struct snapshot *s)
{
    for (size_t i = 0; s && i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        if (l->kind == LISTENER_INBOUND && !l->is_bound)
            ports->items[ports->count++] = (struct capture_inbound){
                l->at.port, listener_refuses_callers(l) ? CAPTURE_GUARDED : CAPTURE_OPEN};
    }
}

static void close_uncovered(struct port_list *ports, const struct agent_state *a,
                            const struct local_service *s)
{
    struct capture_inbound *port = find_port(ports, s->port);

    if (!agent_captures_port(s) || coverage_status(a->coverage, s) == COVERAGE_KNOWN)
        return;
    if (!port)
        port = &ports->items[ports->count++];
    *port = (struct capture_inbound){s->port, inbound_access_of(a, s)};
}

static bool has_local_application(const struct local_service *s)
{
    return !s->is_gateway &&
           (addr_is_loopback(&s->app) || addr_is_any(&s->app) || local_address_exists(&s->app));
}

bool inbound_port_must_stay_open(const struct agent_state *a, uint16_t port)
{
    bool stays = false;

    for (size_t i = 0; i < a->self.own_port_count; i++)
        stays |= a->self.own_ports[i] == port;
    for (size_t i = 0; i < a->self.excluded_count; i++)
        stays |= port >= a->self.excluded[i].first && port <= a->self.excluded[i].last;
    for (size_t i = 0; i < a->local.service_count; i++)
        stays |= a->local.services[i].listen.port == port;
    for (size_t i = 0; a->snapshot && i < a->snapshot->listener_count; i++) {
        const struct listener *l = a->snapshot->listeners[i];

        stays |= l->is_bound && l->at.port == port && !addr_is_loopback(&l->at);
    }
    return stays || port == CAPTURE_SSH_PORT;
}

static void close_application(struct port_list *ports, const struct agent_state *a,
                              const struct local_service *s)
{
    enum capture_access access =
        find_port(ports, s->app.port) ? CAPTURE_OPEN : inbound_access_of(a, s);

    if (access != CAPTURE_OPEN && has_local_application(s) &&
        !inbound_port_must_stay_open(a, s->app.port))
        ports->items[ports->count++] = (struct capture_inbound){s->app.port, access};
}

struct capture_inbound *inbound_ports_list(const struct agent_state *a, const struct ssh_ports *ssh,
                                           size_t *count)
{
    size_t room = (a->snapshot ? a->snapshot->listener_count : 0) + 2 * a->local.service_count;
    struct port_list ports = {mem_array(room + 1, sizeof(*ports.items)), 0};
    const struct local_service *services = a->local.services;

    add_captured(&ports, a->snapshot);
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (!ssh_ports_conflict(ssh, &services[i]))
            close_uncovered(&ports, a, &services[i]);
    }
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (!ssh_ports_conflict(ssh, &services[i]))
            close_application(&ports, a, &services[i]);
    }
    *count = ports.count;
    return ports.items;
}

/* ---- applications that stay reachable ---- */

struct inbound_ports_search {
    const struct snapshot *snapshot;
    uint16_t port;
    struct addr found; /* family 0: none */
};

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    struct inbound_ports_search *search = arg;

    if (s->local.port != search->port || addr_is_loopback(&s->local))
        return;
    for (size_t i = 0; i < search->snapshot->listener_count; i++) {
        const struct listener *l = search->snapshot->listeners[i];

        if (l->is_bound && l->at.port == s->local.port &&
            (addr_eq(&l->at, &s->local) || (addr_is_any(&l->at) && addr_is_any(&s->local))))
            return;
    }
    search->found = s->local;
}

struct addr inbound_port_listener(const struct agent_state *a, uint16_t port)
{
    struct inbound_ports_search search = {.snapshot = a->snapshot, .port = port};
    struct sockdiag table = {0};
    struct err err;

    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, &search, &err))
        problem_raise_on(STR("listeners"), PROBLEM_NOTE,
                         "it is unknown whether callers can reach an application past its "
                         "policies: %s; check with ss -ltn that it listens on 127.0.0.1 only",
                         err.text);
    sockdiag_close(&table);
    return search.found;
}

static void check_application(const struct agent_state *a, const struct local_service *s,
                              struct problems *p)
{
    struct addr found = inbound_port_listener(a, s->app.port);
    char at[ADDR_TEXT_MAX];

    if (found.family)
        problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                     "the application of service %.*s/%.*s listens at %s, where callers bypass its "
                     "policies, and the agent cannot close that port: bind the application to "
                     "127.0.0.1%s",
                     STR_ARG(s->ns), STR_ARG(s->name), addr_format(&found, at),
                     s->listen.family ? "" : ", and set listen in services.d");
}

void inbound_ports_problems(const struct agent_state *a, const struct ssh_ports *ssh,
                            struct problems *p)
{
    struct port_list ports = {0};

    if (!a->snapshot)
        return;
    if (a->capture)
        ports.items = inbound_ports_list(a, ssh, &ports.count);
    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];
        const struct capture_inbound *port = find_port(&ports, s->app.port);

        if ((!port || port->access == CAPTURE_OPEN) && !ssh_ports_conflict(ssh, s) &&
            (!port || s->listen.family) && inbound_access_of(a, s) == CAPTURE_CLOSED &&
            has_local_application(s))
            check_application(a, s, p);
    }
    mem_free(ports.items);
}
