#include "cmd/agent/ports/inbound_ports.h"

#include "cmd/agent/ports/backend_ports.h"
#include "cmd/agent/ports/inbound_decision.h"
#include "cmd/agent/ports/ssh_ports.h"
#include "mesh/base/mem.h"
#include "mesh/os/listening.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"
#include "mesh/snapshot/snapshot.h"

/* ---- the list ---- */

static struct inbound_facts facts_of(const struct agent_state *a)
{
    struct inbound_facts f = {.self = &a->self, .local = &a->local, .catalog = &a->catalog};

    if (a->snapshot) {
        f.listeners = a->snapshot->listeners;
        f.listener_count = a->snapshot->listener_count;
        f.inbound_by_service = &a->snapshot->inbound_by_service;
    }
    return f;
}

static bool has_local_application(const struct local_service *s, struct local_address_memo *memo)
{
    return !s->is_gateway && (addr_is_loopback(&s->app) || addr_is_any(&s->app) ||
                              local_address_recall(memo, &s->app));
}

uint16_t inbound_port_of(const struct local_service *s)
{
    if (agent_captures_port(s))
        return s->port;
    return has_local_application(s, &(struct local_address_memo){0}) ? s->app.port : 0;
}

static struct inbound_service describe(const struct agent_state *a, const struct ssh_ports *ssh,
                                       const struct local_service *s,
                                       struct local_address_memo *memo)
{
    return (struct inbound_service){.service = s,
                                    .coverage = coverage_of_port(a->coverage, s),
                                    .is_at_sshd = ssh_ports_conflict(ssh, s),
                                    .has_local_application = has_local_application(s, memo)};
}

enum capture_access inbound_access_of(const struct agent_state *a, const struct local_service *s)
{
    const struct inbound_facts f = facts_of(a);

    return inbound_decide_access(&f, s, coverage_of_port(a->coverage, s));
}

bool inbound_port_must_stay_open(const struct agent_state *a, uint16_t port)
{
    const struct inbound_facts f = facts_of(a);

    return inbound_decide_stays_open(&f, port);
}

struct capture_inbound *inbound_ports_list(const struct agent_state *a, const struct ssh_ports *ssh,
                                           size_t *count)
{
    const struct inbound_facts f = facts_of(a);
    const size_t n = a->local.service_count;
    const struct backend_ports backends = backend_ports_list(a);
    struct capture_inbound *ports =
        mem_array(f.listener_count + 2 * n + backends.count + 1, sizeof(*ports));
    struct inbound_service *services = mem_array(n + 1, sizeof(*services));
    struct local_address_memo memo = {0};

    for (size_t i = 0; i < n; i++)
        services[i] = describe(a, ssh, &a->local.services[i], &memo);
    *count = inbound_decide_ports(&f, services, n, ports);
    for (size_t i = 0; i < backends.count; i++) {
        if (!backends.items[i].has_other_use && !ssh_ports_has(ssh, backends.items[i].port))
            *count = inbound_decide_closed(&f, backends.items[i].port, ports, *count);
    }
    mem_free(backends.items);
    mem_free(services);
    return ports;
}

size_t inbound_ports_close(const struct agent_state *a, uint16_t port,
                           struct capture_inbound *ports, size_t count)
{
    const struct inbound_facts f = facts_of(a);

    return inbound_decide_closed(&f, port, ports, count);
}

/* ---- applications that stay reachable ---- */

struct inbound_ports_search {
    const struct snapshot *snapshot;
    inbound_listener_fn *found;
    void *arg;
};

/* Can other hosts reach a socket at this address, which is not the agent's? */
static bool is_exposed(const struct snapshot *snapshot, const struct addr *at)
{
    if (addr_is_loopback(at))
        return false;
    for (size_t i = 0; i < snapshot->listener_count; i++) {
        const struct listener *l = snapshot->listeners[i];

        if (l->is_bound && l->at.port == at->port &&
            (addr_eq(&l->at, at) || (addr_is_any(&l->at) && addr_is_any(at))))
            return false;
    }
    return true;
}

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    const struct inbound_ports_search *search = arg;

    if (is_exposed(search->snapshot, &s->local))
        search->found(search->arg, &s->local);
}

static void note_unknown(const struct err *err)
{
    problem_raise_on(STR("listeners"), PROBLEM_NOTE,
                     "it is unknown whether callers can reach an application past its "
                     "policies: %s; check with ss -ltn that it listens on 127.0.0.1 only",
                     err->text);
}

bool inbound_ports_find_listeners(const struct agent_state *a, inbound_listener_fn *found,
                                  void *arg)
{
    struct inbound_ports_search search = {a->snapshot, found, arg};
    struct sockdiag table = {0};
    struct err err;
    const int rc = sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, &search, &err);

    if (rc)
        note_unknown(&err);
    sockdiag_close(&table);
    return rc == 0;
}

static struct addr find_exposed(const struct agent_state *a, struct listening *listening,
                                uint16_t port)
{
    const struct multimap_list sockets = listening_at(listening, port);
    struct addr found = {.port = port};

    if (listening->err.code)
        note_unknown(&listening->err);
    for (size_t i = 0; i < sockets.count; i++) {
        const struct sockdiag_socket *s = sockets.items[i];

        if (is_exposed(a->snapshot, &s->local))
            found = s->local;
    }
    return found;
}

struct addr inbound_port_listener(const struct agent_state *a, uint16_t port)
{
    struct listening listening = {0};
    const struct addr found = find_exposed(a, &listening, port);

    listening_done(&listening);
    return found;
}

static void check_application(const struct local_service *s, struct addr found, struct problems *p)
{
    char at[ADDR_TEXT_MAX];

    if (found.family)
        problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                     "the application of service %.*s/%.*s listens at %s, where callers bypass its "
                     "policies, and the agent cannot close that port: bind the application to "
                     "127.0.0.1%s",
                     STR_ARG(s->ns), STR_ARG(s->name), addr_format(&found, at),
                     s->listen.family ? "" : ", and set listen in services.d");
}

static bool is_protected(const struct capture_inbound *ports, size_t count, uint16_t port)
{
    for (size_t i = 0; i < count; i++) {
        if (ports[i].port == port)
            return ports[i].access != CAPTURE_OPEN;
    }
    return false;
}

static void check_backend(const struct backend_port *b, struct addr found, struct problems *p)
{
    char at[ADDR_TEXT_MAX];

    if (found.family)
        problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                     "the %s listens at %s, where callers bypass its policies, and the agent "
                     "cannot close that port: bind it to 127.0.0.1",
                     b->is_of_site ? "backend of a restricted site"
                                   : "defaultEndpoint of a Sidecar",
                     addr_format(&found, at));
}

void inbound_ports_problems(const struct agent_state *a, const struct ssh_ports *ssh,
                            struct problems *p)
{
    const struct inbound_facts f = facts_of(a);
    struct capture_inbound *ports = NULL;
    struct listening listening = {0};
    struct local_address_memo memo = {0};
    struct backend_ports backends;
    size_t count = 0;

    if (!a->snapshot)
        return;
    if (a->capture)
        ports = inbound_ports_list(a, ssh, &count);
    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct inbound_service s = describe(a, ssh, &a->local.services[i], &memo);

        if (inbound_decide_exposed(&f, &s, ports, count))
            check_application(s.service, find_exposed(a, &listening, s.service->app.port), p);
    }
    backends = backend_ports_list(a);
    for (size_t i = 0; i < backends.count; i++) {
        if (!is_protected(ports, count, backends.items[i].port))
            check_backend(&backends.items[i], find_exposed(a, &listening, backends.items[i].port),
                          p);
    }
    listening_done(&listening);
    mem_free(backends.items);
    mem_free(ports);
}
