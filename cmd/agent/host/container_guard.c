#include "cmd/agent/host/container_guard.h"

#include <ifaddrs.h>
#include <string.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/capture/firewall.h"
#include "cmd/agent/capture/nft_dump.h"
#include "cmd/agent/host/container_ports.h"
#include "cmd/agent/host/container_services.h"
#include "cmd/agent/host/containers.h"
#include "cmd/agent/host/firewall_packet.h"
#include "cmd/agent/host/firewall_report.h"
#include "cmd/agent/host/inbound_ports.h"
#include "cmd/agent/host/relay_ports.h"
#include "cmd/agent/host/translation.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/problems.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/refusals.h"

#define PUBLISHED_MAX  (2 * LIMIT_SERVICES_PER_HOST) /* one for each family */
#define FIREWALL_BYTES (64u << 20)
#define FIREWALL_MS    10000 /* between readings */

struct container_guard {
    struct agent_state *agent;
    const struct containers *networks;
    const struct container_services *labelled;
    struct container_ports *ports;
    struct published_port published[PUBLISHED_MAX];
    size_t published_count;
    struct relay_ports relays;
    struct capture_container *guarded;
    size_t guarded_count;
    struct problems firewall;
    int64_t firewall_due_ms;
};

/* ---- where applications are ---- */

static const struct addr *find_published(const struct container_guard *g, uint16_t port)
{
    for (size_t i = 0; i < g->published_count; i++) {
        if (g->published[i].port == port)
            return &g->published[i].to;
    }
    return NULL;
}

bool container_guard_is_published(const struct container_guard *g, uint16_t port)
{
    return g && find_published(g, port);
}

bool container_guard_is_dual_stack(const struct container_guard *g, uint16_t port)
{
    size_t count = 0;

    for (size_t i = 0; g && i < g->published_count; i++)
        count += g->published[i].port == port;
    return count > 1;
}

static bool leads_to_container(const struct container_guard *g, struct published_port *p)
{
    return translation_find(&p->at, g->agent->settings.marks.own, &p->to) &&
           containers_has_address(g->networks, &p->to);
}

/* Looks for the same port at the addresses of this host in the other family. */
static bool find_in_other_family(const struct container_guard *g, const struct ifaddrs *all,
                                 const struct published_port *first, struct published_port *out)
{
    out->port = first->port;
    for (const struct ifaddrs *i = all; i; i = i->ifa_next) {
        if (!i->ifa_addr || !addr_from_sockaddr(i->ifa_addr, &out->at) ||
            out->at.family == first->at.family || addr_is_loopback(&out->at) ||
            addr_is_link_local(&out->at))
            continue;
        out->at.port = first->at.port;
        if (leads_to_container(g, out))
            return true;
    }
    return false;
}

/* If the addresses of this host cannot be listed, the former result stands. */
static bool refresh_published(struct container_guard *g)
{
    struct published_port now[PUBLISHED_MAX];
    struct ifaddrs *all = NULL;
    bool has_changed = false;
    size_t n = 0;

    for (size_t i = 0; containers_exist(g->networks) && i < g->agent->local.service_count; i++) {
        const struct local_service *s = &g->agent->local.services[i];
        struct published_port first = {.at = s->app, .port = s->port};

        if (!agent_captures_port(s) || n + 2 > COUNT(now) || !leads_to_container(g, &first))
            continue;
        if (!all && getifaddrs(&all) < 0 && g->published_count > 0)
            return false;
        now[n++] = first;
        n += find_in_other_family(g, all, &first, &now[n]);
    }
    if (all)
        freeifaddrs(all);
    for (size_t i = 0; i < MIN(n, g->published_count); i++)
        has_changed |=
            now[i].port != g->published[i].port || !addr_eq(&now[i].to, &g->published[i].to);
    has_changed |= n != g->published_count;
    memcpy(g->published, now, n * sizeof(now[0]));
    g->published_count = n;
    return has_changed;
}

/* The host's sockets are listed only for containers without a label that are or were guarded. */
static void refresh_relays(struct container_guard *g)
{
    const struct agent_state *a = g->agent;
    const struct relay_query query = {g->published, g->published_count,
                                      *model_local_address(&a->self), a->settings.marks.own,
                                      loop_now_ms(a->loop)};
    bool is_wanted = container_ports_need_probes(g->ports);

    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        is_wanted |= find_published(g, s->port) && inbound_access_of(a, s) != CAPTURE_OPEN;
    }
    for (size_t i = 0; i < g->relays.count; i++)
        is_wanted |= g->relays.items[i].service_port != 0;
    if (is_wanted)
        relay_ports_refresh(&g->relays, &query);
    else
        relay_ports_done(&g->relays);
}

bool container_guard_refresh(struct container_guard *g)
{
    bool has_changed;

    if (!g)
        return false;
    has_changed = refresh_published(g);
    if (has_changed)
        relay_ports_expire(&g->relays);
    refresh_relays(g);
    return container_ports_refresh(g->ports) || has_changed;
}

struct capture_inbound *container_guard_add_ports(struct container_guard *g,
                                                  struct capture_inbound *list, size_t *count)
{
    if (g)
        refresh_relays(g); /* the rules of a service may have changed */
    return container_ports_add(g ? g->ports : NULL, list, count);
}

static void add(struct container_guard *g, const struct addr *at, uint16_t port,
                enum capture_access access, bool is_private)
{
    struct capture_container *x;

    g->guarded = mem_realloc(g->guarded, (g->guarded_count + 1) * sizeof(*g->guarded));
    x = &g->guarded[g->guarded_count++];
    memset(x, 0, sizeof(*x)); /* the digest of a plan has all bytes */
    x->at.family = at->family;
    memcpy(x->at.ip, at->ip, sizeof(at->ip));
    x->at.port = port;
    x->is_held = access == CAPTURE_HELD;
    x->is_private = is_private;
}

/* The runtime's proxy must reach a port that is published at loopback alone. At other
 * addresses it would relay strangers. */
static bool is_published_for_host(const struct container *x, uint16_t port)
{
    unsigned reaches = 0;

    for (size_t i = 0; i < x->binding_count; i++)
        reaches |= x->bindings[i].port == port ? BIT(x->bindings[i].reach) : 0;
    return reaches == BIT(CONTAINER_AT_LOOPBACK);
}

/* The runtime's own proxy calls a published port for programs of the host, so they stay allowed. */
static void guard_service(struct container_guard *g, const struct local_service *s)
{
    const struct container *x = container_services_find(g->labelled, s);
    const struct addr *published = find_published(g, s->port);
    bool is_direct = containers_has_address(g->networks, &s->app);
    enum capture_access access;

    if (s->is_gateway || (!x && !published && !is_direct))
        return;
    access = inbound_access_of(g->agent, s);
    if (access == CAPTURE_OPEN)
        return;
    for (size_t i = 0; x && i < x->address_count; i++)
        add(g, &x->addresses[i], s->app.port, access, !is_published_for_host(x, s->app.port));
    if (!x && is_direct)
        add(g, &s->app, s->app.port, access, true);
    for (const struct published_port *p = g->published; p < g->published + g->published_count;
         p++) {
        if (p->port == s->port)
            add(g, &p->to, p->to.port, access, false);
    }
}

void container_guard_plan(struct container_guard *g, struct capture_plan *p)
{
    if (!g)
        return;
    g->guarded_count = 0;
    for (size_t i = 0; i < g->agent->local.service_count; i++)
        guard_service(g, &g->agent->local.services[i]);
    p->expects_containers = g->agent->settings.container_services.n > 0;
    p->guarded = g->guarded;
    p->guarded_count = g->guarded_count;
}

/* ---- the firewall ---- */

static bool uses_iptables(const struct container_guard *g)
{
    return strcmp(capture_backend(g->agent->capture), "iptables") == 0;
}

size_t container_guard_list_ports(const struct container_guard *g, struct gate_port *ports)
{
    size_t n = 0;

    for (size_t i = 0; g && i < g->agent->local.service_count && n < LIMIT_SERVICES_PER_HOST; i++) {
        const struct local_service *s = &g->agent->local.services[i];
        const struct container *x = s->port ? container_services_find(g->labelled, s) : NULL;

        if (x) {
            ports[n] = (struct gate_port){s->port, 0, true, s->app};
            for (size_t k = 0; k < x->binding_count; k++) {
                if (x->bindings[k].port == s->app.port)
                    ports[n].published = x->bindings[k].host_port;
            }
            n++;
        }
        for (size_t k = 0; !x && k < g->published_count && n < LIMIT_SERVICES_PER_HOST; k++) {
            if (g->published[k].port == s->port)
                ports[n++] = (struct gate_port){s->port, s->port, false, g->published[k].to};
        }
    }
    return n;
}

static void check_labelled(struct container_guard *g, struct str rules, uint16_t port)
{
    const unsigned last = CONTAINER_PORT_FIRST + LIMIT_SERVICES_PER_HOST - 1;
    struct buf chain;

    buf_init(&chain, ERR_TEXT_MAX);
    if (firewall_refuses(rules, port, &chain))
        problems_add(&g->firewall, "container-port-closed",
                     "chain %.*s does not admit the TCP ports %u to %u, at which other hosts call "
                     "the services of containers: allow them, as by ufw allow %u:%u/tcp or "
                     "firewall-cmd --permanent --add-port=%u-%u/tcp",
                     STR_ARG(buf_str(&chain)), CONTAINER_PORT_FIRST, last, CONTAINER_PORT_FIRST,
                     last, CONTAINER_PORT_FIRST, last);
    buf_done(&chain);
}

static void check_firewall(struct container_guard *g)
{
    const struct local_set *local = &g->agent->local;
    struct err ignored; /* rules that cannot be read count as none */
    bool is_read = false, has_labelled = false;
    struct bridges filtered = {0};
    struct buf rules;

    problems_done(&g->firewall);
    g->firewall = (struct problems){0};
    if (uses_iptables(g))
        (void)!bridges_find_filtered(&filtered, &ignored);
    buf_init(&rules, FIREWALL_BYTES);
    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];
        bool is_labelled = s->port && container_services_find(g->labelled, s);
        bool is_published = !is_labelled && find_published(g, s->port) && uses_iptables(g);
        bool is_bridged = !is_labelled && filtered.count > 0 && s->port && agent_captures_port(s) &&
                          !inbound_port_must_stay_open(g->agent, s->port);

        if (!is_labelled && !is_published && !is_bridged)
            continue;
        if (!is_read && nft_dump_read(&rules, &ignored))
            buf_clear(&rules);
        is_read = true;
        has_labelled |= is_labelled;
        if (is_labelled)
            check_labelled(g, buf_str(&rules), s->port);
        if (is_published)
            firewall_report_published(&g->agent->settings, buf_str(&rules), s->port, &g->firewall);
        if (is_bridged)
            firewall_report_bridged(&g->agent->settings, buf_str(&rules), s->port, &filtered,
                                    &g->firewall);
    }
    if (has_labelled && !g->agent->settings.firewall_checks &&
        firewall_has_conditions(buf_str(&rules), STR("DOCKER-USER")))
        problems_note(&g->firewall, "the rules of DOCKER-USER do not see the calls of other hosts "
                                    "to labelled containers; " FIREWALL_CHECKS_REMEDY);
    buf_done(&rules);
    if (is_read)
        g->firewall_due_ms = loop_now_ms(g->agent->loop) + FIREWALL_MS;
}

/* iptables sees the frames between the containers of a bridge only with br_netfilter. */
static void check_bridges(const struct container_guard *g, struct problems *p)
{
    struct bridges filtered;
    struct err ignored;

    if (g->guarded_count > 0 && uses_iptables(g) &&
        bridges_find_filtered(&filtered, &ignored) == 0 && filtered.count == 0)
        problems_add(p, "application-exposed",
                     "containers can call a guarded service of their own network past its "
                     "policies: load the module br_netfilter and set "
                     "net.bridge.bridge-nf-call-iptables=1, or use capture = nftables");
}

static void check_modules(const struct container_guard *g, struct problems *p)
{
    const char *missing = capture_missing_for_containers(g->agent->capture);

    if (missing && g->agent->settings.containers && containers_exist(g->networks))
        problems_add(
            p, "container-port-closed",
            "containers do not reach the mesh, because the kernel cannot copy packets: load %s "
            "and restart the agent, or set containers = off in agent.ini",
            missing);
}

static void check_networks(const struct container_guard *g, const struct local_service *s,
                           struct problems *p)
{
    const struct container *x = s->port ? container_services_find(g->labelled, s) : NULL;
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; x && i < x->address_count; i++) {
        const struct addr *at = &x->addresses[i];

        if (addr_is_link_local(at) || containers_has_network(g->networks, at) ||
            (i > 0 && inbound_access_of(g->agent, s) == CAPTURE_OPEN))
            continue;
        problems_add(p, "application-exposed",
                     "container %.*s has the address %s outside the bridges of this host, as with "
                     "macvlan, where the agent can neither call nor guard it: attach it to bridge "
                     "networks only",
                     STR_ARG(x->name), addr_format_ip(at, text));
        return;
    }
}

static bool are_apart(const struct container_guard *g, const struct container *x,
                      const struct container *y)
{
    bool is_captured = false;

    for (size_t k = 0; k < y->address_count; k++) {
        is_captured |= containers_has_network(g->networks, &y->addresses[k]);
        for (size_t i = 0; i < x->address_count; i++) {
            if (containers_share_network(g->networks, &x->addresses[i], &y->addresses[k]))
                return false;
        }
    }
    return is_captured;
}

/* A label offers the container to the whole mesh, which includes the other networks of its host. */
static bool note_other_networks(const struct container_guard *g, const struct local_service *s,
                                struct problems *p)
{
    const struct container *x = s->port ? container_services_find(g->labelled, s) : NULL;
    const struct agent_state *a = g->agent;
    const struct container_list *all;

    if (!x || !a->settings.containers || !a->snapshot ||
        !snapshot_admits_all_members(a->snapshot, s->port))
        return false;
    all = container_services_list(g->labelled);
    for (const struct container *y = all->items; y < all->items + all->count; y++) {
        if (!are_apart(g, x, y))
            continue;
        problems_note(p,
                      "container %.*s is a service that all members may call, and so may the "
                      "containers of other networks that are not internal, although %.*s, for "
                      "example, shares none with it; restrict it with an AuthorizationPolicy",
                      STR_ARG(x->name), STR_ARG(y->name));
        return true;
    }
    return false;
}

void container_guard_problems(struct container_guard *g, struct problems *p)
{
    bool is_noted = false;

    if (!g || !g->agent->capture)
        return;
    if (loop_now_ms(g->agent->loop) >= g->firewall_due_ms)
        check_firewall(g);
    for (size_t i = 0; i < g->firewall.problems.count; i++)
        problems_add(p, g->firewall.problems.codes[i].p, "%.*s",
                     STR_ARG(g->firewall.problems.items[i]));
    for (size_t i = 0; i < g->firewall.notes.count; i++)
        problems_note(p, "%.*s", STR_ARG(g->firewall.notes.items[i]));
    check_modules(g, p);
    check_bridges(g, p);
    container_ports_problems(g->ports, p);
    for (size_t i = 0; i < g->agent->local.service_count; i++) {
        check_networks(g, &g->agent->local.services[i], p);
        is_noted = is_noted || note_other_networks(g, &g->agent->local.services[i], p);
    }
}

/* ---- life cycle ---- */

struct container_guard *container_guard_new(struct agent_state *a,
                                            const struct containers *networks,
                                            const struct container_services *labelled)
{
    struct container_guard *g = MEM_NEW(struct container_guard);

    g->agent = a;
    g->networks = networks;
    g->labelled = labelled;
    (void)container_guard_refresh(g); /* the first plan comes later */
    g->ports = container_ports_new(a, labelled, &g->relays);
    return g;
}

void container_guard_free(struct container_guard *g)
{
    if (!g)
        return;
    container_ports_free(g->ports);
    relay_ports_done(&g->relays);
    mem_free(g->guarded);
    problems_done(&g->firewall);
    mem_free(g);
}
