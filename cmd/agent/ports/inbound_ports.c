#include "cmd/agent/ports/inbound_ports.h"

#include "cmd/agent/ports/inbound_decision.h"
#include "cmd/agent/ports/ssh_ports.h"
#include "mesh/base/mem.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"
#include "mesh/snapshot/refusals.h"

/* ---- the list ---- */

static struct inbound_facts facts_of(const struct agent_state *a)
{
    struct inbound_facts f = {.self = &a->self, .local = &a->local, .catalog = &a->catalog};

    if (a->snapshot) {
        f.listeners = a->snapshot->listeners;
        f.listener_count = a->snapshot->listener_count;
    }
    return f;
}

static bool has_local_application(const struct local_service *s)
{
    return !s->is_gateway &&
           (addr_is_loopback(&s->app) || addr_is_any(&s->app) || local_address_exists(&s->app));
}

uint16_t inbound_port_of(const struct local_service *s)
{
    if (agent_captures_port(s))
        return s->port;
    return has_local_application(s) ? s->app.port : 0;
}

static struct inbound_service describe(const struct agent_state *a, const struct ssh_ports *ssh,
                                       const struct local_service *s)
{
    return (struct inbound_service){.service = s,
                                    .coverage = coverage_of_port(a->coverage, s),
                                    .is_at_sshd = ssh_ports_conflict(ssh, s),
                                    .has_local_application = has_local_application(s)};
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
    struct capture_inbound *ports = mem_array(f.listener_count + 2 * n + 1, sizeof(*ports));
    struct inbound_service *services = mem_array(n + 1, sizeof(*services));

    for (size_t i = 0; i < n; i++)
        services[i] = describe(a, ssh, &a->local.services[i]);
    *count = inbound_decide_ports(&f, services, n, ports);
    mem_free(services);
    return ports;
}

/* ---- applications that stay reachable ---- */

struct inbound_ports_search {
    const struct snapshot *snapshot;
    inbound_listener_fn *found;
    void *arg;
};

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    const struct inbound_ports_search *search = arg;

    if (addr_is_loopback(&s->local))
        return;
    for (size_t i = 0; i < search->snapshot->listener_count; i++) {
        const struct listener *l = search->snapshot->listeners[i];

        if (l->is_bound && l->at.port == s->local.port &&
            (addr_eq(&l->at, &s->local) || (addr_is_any(&l->at) && addr_is_any(&s->local))))
            return;
    }
    search->found(search->arg, &s->local);
}

bool inbound_ports_find_listeners(const struct agent_state *a, inbound_listener_fn *found,
                                  void *arg)
{
    struct inbound_ports_search search = {a->snapshot, found, arg};
    struct sockdiag table = {0};
    struct err err;
    const int rc = sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, &search, &err);

    if (rc)
        problem_raise_on(STR("listeners"), PROBLEM_NOTE,
                         "it is unknown whether callers can reach an application past its "
                         "policies: %s; check with ss -ltn that it listens on 127.0.0.1 only",
                         err.text);
    sockdiag_close(&table);
    return rc == 0;
}

static void keep_if_at_port(void *arg, const struct addr *at)
{
    struct addr *wanted = arg;

    if (at->port == wanted->port)
        *wanted = *at;
}

struct addr inbound_port_listener(const struct agent_state *a, uint16_t port)
{
    struct addr found = {.port = port};

    (void)inbound_ports_find_listeners(a, keep_if_at_port, &found); /* it has raised a note */
    return found;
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

static bool is_known_port(const struct agent_state *a, const struct capture_inbound *ports,
                          size_t count, uint16_t port)
{
    bool is = false;

    for (size_t i = 0; i < count; i++)
        is |= ports[i].port == port && ports[i].access != CAPTURE_OPEN;
    for (size_t i = 0; i < a->local.service_count; i++)
        is |= a->local.services[i].app.port == port;
    return is;
}

/* Notes a port that only a Sidecar's defaultEndpoint names. The guard leaves such ports alone, so
 * that a document cannot close any port of a host. */
static void note_default_endpoint(const struct agent_state *a, const struct listener *l,
                                  const struct capture_inbound *ports, size_t count,
                                  struct problems *p)
{
    const struct cluster *c = l->kind == LISTENER_INBOUND && listener_refuses_callers(l)
                                  ? snapshot_cluster(a->snapshot, l->cluster)
                                  : NULL;
    char at[ADDR_TEXT_MAX];
    struct addr found;

    if (!c || !c->local.port || c->local_socket.n > 0 ||
        is_known_port(a, ports, count, c->local.port) ||
        !(addr_is_loopback(&c->local) || local_address_exists(&c->local)))
        return;
    found = inbound_port_listener(a, c->local.port);
    if (found.family)
        problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                     "the application of service %.*s/%.*s listens at %s, which stays open past "
                     "its policies because services.d does not name that port: bind the "
                     "application to 127.0.0.1",
                     STR_ARG(l->workload_ns), STR_ARG(l->workload), addr_format(&found, at));
}

static void add_destinations(const struct object *routes, struct map *hosts)
{
    const struct virtual_service *vs = routes->spec;

    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++)
            map_put(hosts, vs->http[i].route[k].destination.host, hosts);
    }
}

/* Collect the destinations of the sites that have a restriction. */
static void find_restricted_backends(const struct catalog *c, struct map *hosts)
{
    struct map sites = {0};

    for (size_t i = 0; i < c->object_count; i++) {
        const struct object_meta *m = &c->objects[i]->meta;
        const struct str site = labels_get(&m->labels, STR(SITE_LABEL));

        if (m->kind->id == KIND_AUTHORIZATION_POLICY && site.n > 0)
            map_put(&sites, site, &sites);
    }
    for (size_t i = 0; sites.count > 0 && i < c->object_count; i++) {
        const struct object *o = c->objects[i];

        if (site_virtual_service(o) &&
            map_get(&sites, labels_get(&o->meta.labels, STR(SITE_LABEL))))
            add_destinations(o, hosts);
    }
    map_done(&sites);
}

/* Only a document names the port of a site's backend at localhost, so it is not closed either. */
static void check_site_backends(const struct agent_state *a, struct problems *p)
{
    struct map hosts = {0};
    char at[ADDR_TEXT_MAX];

    find_restricted_backends(&a->catalog, &hosts);
    for (size_t i = 0; hosts.count > 0 && i < a->snapshot->cluster_count; i++) {
        const struct cluster *c = a->snapshot->clusters[i];
        const struct listener *own;
        const struct addr *to;
        struct addr found;

        if (!str_ends(c->service_fqdn, STR(SITE_BACKEND_DOMAIN)) || !c->endpoints ||
            c->endpoints->count == 0 || !map_get(&hosts, c->service_fqdn))
            continue;
        to = &c->endpoints->endpoints[0].addr;
        own = snapshot_inbound(a->snapshot, to->port);
        if (!addr_is_loopback(to) || (own && listener_refuses_callers(own)))
            continue;
        found = inbound_port_listener(a, to->port);
        if (found.family)
            problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                         "the backend of a restricted site listens at %s, where callers bypass the "
                         "site's restrictions: bind it to 127.0.0.1",
                         addr_format(&found, at));
    }
    map_done(&hosts);
}

void inbound_ports_problems(const struct agent_state *a, const struct ssh_ports *ssh,
                            struct problems *p)
{
    const struct inbound_facts f = facts_of(a);
    struct capture_inbound *ports = NULL;
    size_t count = 0;

    if (!a->snapshot)
        return;
    if (a->capture)
        ports = inbound_ports_list(a, ssh, &count);
    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct inbound_service s = describe(a, ssh, &a->local.services[i]);

        if (inbound_decide_exposed(&f, &s, ports, count))
            check_application(a, s.service, p);
    }
    for (size_t i = 0; i < f.listener_count; i++)
        note_default_endpoint(a, f.listeners[i], ports, count, p);
    check_site_backends(a, p);
    mem_free(ports);
}
