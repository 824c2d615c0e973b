#include "cmd/agent/ports/container_guard.h"

#include <string.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/containers/containers.h"
#include "cmd/agent/containers/published_ports.h"
#include "cmd/agent/firewall/firewall_packet.h"
#include "cmd/agent/firewall/firewall_reader.h"
#include "cmd/agent/firewall/firewall_report.h"
#include "cmd/agent/ports/alias_list.h"
#include "cmd/agent/ports/container_decision.h"
#include "cmd/agent/ports/container_ports.h"
#include "cmd/agent/ports/inbound_ports.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/refusals.h"
#include "proxy/proxy.h"

#define FIREWALL_MS 10000  /* between reports on the same rules */
#define REVIEW_MS   600000 /* likewise without a change, for ipsets */

struct container_guard {
    struct agent_state *agent;
    const struct containers *networks;
    struct container_ports *ports;
    struct published_ports published;
    struct capture_container *guarded;
    size_t guarded_count;
    struct alias_list aliases;
    struct problems firewall;
    int64_t firewall_due_ms, review_due_ms;
    const struct firewall_facts *facts;
    uint64_t version;  /* of the facts that `firewall` is about */
    uint64_t subjects; /* the digest of what else `firewall` depends on */
};

/* ---- where applications are ---- */

static bool is_translated(const struct container_guard *g, uint16_t port)
{
    return published_ports_families(&g->published, port) > 0;
}

const struct published_ports *container_guard_published(const struct container_guard *g)
{
    return g ? &g->published : NULL;
}

bool container_guard_is_dual_stack(const struct container_guard *g, uint16_t port)
{
    return g && published_ports_families(&g->published, port) > 1;
}

/* The runtimes know all addresses and ports of a container. Until the rules of a service are
 * known, nothing changes. */
static void consult_runtimes(const struct container_guard *g)
{
    const struct agent_state *a = g->agent;
    unsigned accesses = 0;

    if (!a->runtimes)
        return;
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (!a->local.services[i].is_gateway && a->local.services[i].app.port)
            accesses |= BIT(inbound_access_of(a, &a->local.services[i]));
    }
    if (accesses & BIT(CAPTURE_CLOSED))
        a->runtimes->consult(a->runtimes, containers_have_runtime(g->networks));
    else if (a->snapshot && !(accesses & BIT(CAPTURE_HELD)))
        a->runtimes->consult(a->runtimes, false);
}

bool container_guard_refresh(struct container_guard *g)
{
    bool has_changed;

    if (!g)
        return false;
    has_changed = published_ports_refresh(&g->published, g->agent, g->networks);
    consult_runtimes(g);
    if (g->agent->runtimes)
        g->agent->runtimes->review(g->agent->runtimes, containers_have_runtime(g->networks),
                                   containers_links(g->networks));
    return container_ports_refresh(g->ports) || has_changed;
}

struct capture_inbound *container_guard_add_ports(struct container_guard *g,
                                                  struct capture_inbound *list, size_t *count)
{
    if (g)
        consult_runtimes(g); /* the rules of a service may have changed */
    return container_ports_add(g ? g->ports : NULL, list, count);
}

/* Adds a guard to the plan's list, unless that has one which refuses as much. */
static void add(struct container_guard *g, const struct capture_container *guard,
                const struct alias *alias)
{
    const struct container_bridge *bridge = containers_find_bridge(g->networks, &guard->at);
    struct capture_container *x;

    for (size_t i = 0; i < g->guarded_count; i++) {
        x = &g->guarded[i];
        if (addr_same_ip(&x->at, &guard->at) && x->at.port == guard->at.port &&
            x->is_private >= guard->is_private)
            return;
    }
    g->guarded = mem_realloc(g->guarded, (g->guarded_count + 1) * sizeof(*g->guarded));
    x = &g->guarded[g->guarded_count++];
    memset(x, 0, sizeof(*x)); /* the digest of a plan has all bytes */
    x->at.family = guard->at.family;
    memcpy(x->at.ip, guard->at.ip, sizeof(x->at.ip));
    x->at.port = guard->at.port;
    x->is_held = guard->is_held;
    x->is_private = guard->is_private;
    x->takes_containers = alias->containers == ALIAS_CAPTURED;
    x->takes_host = alias->host == ALIAS_CAPTURED;
    if (bridge) {
        memcpy(x->bridge, bridge->name, sizeof(x->bridge));
        memcpy(x->bridge_address, bridge->address, sizeof(x->bridge_address));
    }
}

static struct container_place find_place(const struct container_guard *g,
                                         const struct local_service *s)
{
    return container_decide_place(runtimes_place(g->agent->runtimes, s), s->port, &g->published);
}

bool container_guard_is_forwarded(const struct container_guard *g, const struct local_service *s)
{
    const struct container *x;

    if (!g || !is_translated(g, s->port))
        return false;
    x = find_place(g, s).container;
    for (size_t i = 0; x && i < x->binding_count; i++) {
        if (x->bindings[i].host_port == s->port && x->bindings[i].reach == CONTAINER_AT_ALL)
            return true;
    }
    return addr_same_ip(&s->app, model_local_address(&g->agent->self));
}

/* ---- aliases ---- */

static bool takes_neighbours(const struct container_guard *g, const struct container_bridge *bridge)
{
    const struct agent_state *a = g->agent;
    struct bridges filtered = {0};
    struct err ignored; /* capture reports it */

    if (!bridge || !a->settings.containers)
        return false;
    if (capture_takes_neighbours(a->capture, false))
        return true;
    (void)!bridges_find_filtered(&filtered, &ignored);
    for (size_t i = 0; i < filtered.count; i++) {
        if (strcmp(filtered.names[i], bridge->name) == 0)
            return capture_takes_neighbours(a->capture, true);
    }
    return false;
}

/* Is the place published where other machines may still reach docker-proxy? */
static bool may_be_relayed(const struct container_guard *g, struct container_place place)
{
    const struct container *x = place.container;

    for (size_t i = 0; x && i < x->binding_count; i++) {
        const struct container_binding *b = &x->bindings[i];

        if (b->port == place.port && b->reach != CONTAINER_AT_LOOPBACK &&
            (b->reach == CONTAINER_AT_ONE || container_port_has_other_use(g->agent, b->host_port)))
            return true;
    }
    return x && !runtimes_are_known(g->agent->runtimes);
}

/* Can the proxy pass a captured call on to this service? */
static bool has_service(const struct container_guard *g, const struct container_facts *f)
{
    return g->agent->snapshot && snapshot_members(g->agent->snapshot) && f->access != CAPTURE_HELD;
}

/* Returns an alias of the service without an address, at which everybody is refused. */
static struct alias new_alias(const struct container_guard *g, const struct container_facts *f,
                              enum alias_kind kind)
{
    const struct local_service *s = f->service;
    struct alias a = {.kind = kind, .service = s->listen, .is_guarded = f->access != CAPTURE_OPEN};

    if (!s->listen.family || addr_is_any(&s->listen))
        a.service = g->agent->self.address;
    a.service.port = s->port;
    return a;
}

/* Adds the ports of this host at which the container is published. */
static void add_bindings(struct container_guard *g, const struct container_facts *f,
                         struct container_place place, bool is_private)
{
    const struct container *x = place.container;

    for (size_t i = 0; x && g->agent->snapshot && i < x->binding_count; i++) {
        const struct container_binding *b = &x->bindings[i];
        struct alias a = new_alias(g, f, ALIAS_PUBLISHED);

        if (b->port != place.port || container_port_has_other_use(g->agent, b->host_port) ||
            (b->reach == CONTAINER_AT_LOOPBACK && !is_private))
            continue;
        if (b->reach != CONTAINER_AT_ALL)
            a.at = b->at;
        a.at.port = b->host_port;
        if (is_private && has_service(g, f))
            a.host = ALIAS_CAPTURED;
        alias_list_add(&g->aliases, &a);
    }
}

/* Adds the port of a program that is called at another one. inbound_decision.c closes it. */
static void add_application(struct container_guard *g, const struct container_facts *f)
{
    const struct addr *app = &f->service->app;
    struct alias a = new_alias(g, f, ALIAS_APPLICATION);

    a.at.port = app->port;
    if (!f->service->is_gateway && app->port && g->agent->snapshot &&
        !container_port_has_other_use(g->agent, app->port) &&
        (addr_is_loopback(app) || addr_is_any(app) || local_address_exists(app)))
        alias_list_add(&g->aliases, &a);
}

/* Adds the guards and aliases of a service. One that is open has the aliases that it would have if
 * it were guarded. */
static void guard_service(struct container_guard *g, const struct local_service *s)
{
    const struct container_facts f = {.service = s,
                                      .place = runtimes_place(g->agent->runtimes, s),
                                      .access = inbound_access_of(g->agent, s),
                                      .is_direct = containers_has_address(g->networks, &s->app)};
    const struct container_place place = find_place(g, s);
    struct capture_container guards[CONTAINER_GUARDS_MAX];
    struct call_facts calls = {.has_service = has_service(g, &f)};
    struct container_facts guarded = f;
    size_t count;

    if (f.access == CAPTURE_OPEN)
        guarded.access = CAPTURE_CLOSED;
    count = container_decide_guards(&guarded, &g->published, guards);
    calls.may_be_relayed = calls.has_service && may_be_relayed(g, place);
    for (size_t i = 0; i < count; i++) {
        const struct container_bridge *bridge = containers_find_bridge(g->networks, &guards[i].at);
        struct alias a = new_alias(g, &f, ALIAS_CONTAINER);

        a.at = guards[i].at;
        calls.is_private = guards[i].is_private;
        calls.is_in_network = bridge != NULL;
        calls.takes_neighbours = takes_neighbours(g, bridge);
        container_decide_fates(&calls, &a);
        alias_list_add(&g->aliases, &a);
        if (a.is_guarded)
            add(g, &guards[i], &a);
    }
    add_bindings(g, &f, place, count > 0 && guards[0].is_private);
    add_application(g, &f);
}

static void close_refused(struct container_guard *g, const struct container *x)
{
    const struct alias refused = {.host = ALIAS_REFUSED, .containers = ALIAS_REFUSED};
    struct capture_container guards[CONTAINER_GUARDS_MAX];
    uint16_t ports[MISLABELLED_PORTS_MAX];
    const size_t port_count = g->agent->runtimes->closed_ports(g->agent->runtimes, x, ports);

    for (size_t i = 0; i < port_count; i++) {
        const struct container_facts f =
            container_closed_place((struct container_place){x, ports[i], false});
        const size_t count = container_decide_guards(&f, &g->published, guards);

        for (size_t k = 0; k < count; k++)
            add(g, &guards[k], &refused);
    }
}

void container_guard_plan(struct container_guard *g, struct capture_plan *p)
{
    if (!g)
        return;
    g->guarded_count = 0;
    alias_list_clear(&g->aliases);
    for (size_t i = 0; agent_service_at(g->agent, i); i++)
        guard_service(g, agent_service_at(g->agent, i));
    for (size_t i = 0; i < runtimes_list(g->agent->runtimes)->count; i++)
        close_refused(g, &runtimes_list(g->agent->runtimes)->items[i]);
    p->expects_containers = g->agent->settings.container_services.n > 0;
    p->guarded = g->guarded;
    p->guarded_count = g->guarded_count;
    alias_list_plan(&g->aliases, p);
    proxy_aliases(g->agent->proxy)->takes_own_ports =
        g->agent->settings.containers && g->agent->settings.serves_listings;
    aliases_set(proxy_aliases(g->agent->proxy), g->aliases.items, g->aliases.count, p->local,
                p->local_count);
}

/* ---- the firewall ---- */

static bool uses_iptables(const struct container_guard *g)
{
    return capture_mode(g->agent->capture) == CAPTURE_IPTABLES;
}

size_t container_guard_list_ports(const struct container_guard *g, struct gate_port *ports)
{
    size_t n = 0;

    for (size_t i = 0; g && agent_service_at(g->agent, i) && n < LIMIT_SERVICES_PER_HOST; i++) {
        const struct local_service *s = agent_service_at(g->agent, i);
        const struct container *x = s->port ? runtimes_find(g->agent->runtimes, s) : NULL;

        if (x) {
            ports[n] = (struct gate_port){s->port, 0, true, s->app};
            for (size_t k = 0; k < x->binding_count; k++) {
                if (x->bindings[k].port == s->app.port)
                    ports[n].published = x->bindings[k].host_port;
            }
            n++;
        }
        for (size_t k = 0; !x && k < g->published.count && n < LIMIT_SERVICES_PER_HOST; k++) {
            const struct published_port *p = &g->published.items[k];

            if (p->port == s->port && !p->is_lost)
                ports[n++] = (struct gate_port){s->port, s->port, false, p->to};
        }
    }
    return n;
}

static void begin_report(const struct container_guard *g, const struct bridges *filtered,
                         struct firewall_report *report)
{
    const struct agent_state *a = g->agent;
    struct addr members[FIREWALL_MEMBERS_MAX];
    struct firewall_callers callers;
    size_t count = firewall_sample_members(a, members);

    firewall_callers_init(&callers, model_local_address(&a->self), members, count, &a->member);
    firewall_report_init(report, ruleset_ref(g->facts->rules), &a->settings, &callers, filtered);
}

enum { CALLS_LABELLED = 1, CALLS_PUBLISHED = 2, CALLS_BRIDGED = 4 };

/* Returns the set of ways in which the calls to a service depend on the firewall. */
static unsigned find_ways(const struct container_guard *g, const struct local_service *s)
{
    unsigned ways = 0;

    if (s->port && runtimes_find(g->agent->runtimes, s))
        return CALLS_LABELLED;
    if (!uses_iptables(g))
        return 0;
    if (is_translated(g, s->port))
        ways |= CALLS_PUBLISHED;
    if (capture_filtered_bridges(g->agent->capture)->count > 0 && s->port &&
        agent_captures_port(s) && !inbound_port_must_stay_open(g->agent, s->port))
        ways |= CALLS_BRIDGED;
    return ways;
}

/* Returns a digest of the services, members and links that the report is about; 0 if no service
 * depends on the firewall. */
static uint64_t digest_subjects(const struct container_guard *g)
{
    const struct agent_state *a = g->agent;
    const struct bridges *filtered = capture_filtered_bridges(a->capture);
    struct addr members[FIREWALL_MEMBERS_MAX];
    uint64_t digest = 0;

    for (const struct local_service *s = a->local.services;
         s && s < a->local.services + a->local.service_count; s++) {
        unsigned ways = find_ways(g, s);

        if (ways)
            digest = digest * 31 + (ways << 16 | s->port);
    }
    if (digest == 0)
        return 0;
    for (size_t i = firewall_sample_members(a, members); i > 0; i--)
        digest = digest * 31 + addr_hash(&members[i - 1]);
    return digest + containers_links(g->networks) +
           str_hash((struct str){(const char *)filtered, sizeof(*filtered)});
}

static void report_firewall(struct container_guard *g)
{
    static const struct bridges none;
    const struct agent_state *a = g->agent;
    bool has_labelled = false, is_range_reported = false;
    struct firewall_report report;

    begin_report(g, uses_iptables(g) ? capture_filtered_bridges(a->capture) : &none, &report);
    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];
        unsigned ways = find_ways(g, s);

        has_labelled |= ways == CALLS_LABELLED;
        if (ways == CALLS_LABELLED && !is_range_reported)
            is_range_reported = firewall_report_labelled(&report, s->port, &g->firewall);
        if (ways & CALLS_PUBLISHED)
            firewall_report_published(&report, s->port, &g->firewall);
        if (ways & CALLS_BRIDGED)
            firewall_report_bridged(&report, s->port, &g->firewall);
    }
    if (has_labelled && !a->settings.firewall_checks && report.has_docker_rules)
        problems_note(&g->firewall, "the rules of DOCKER-USER do not see the calls of other hosts "
                                    "to labelled containers; " FIREWALL_CHECKS_REMEDY);
    firewall_report_done(&report);
}

/* Renews what is reported of the firewall. Its rules are judged only if a service depends on them,
 * and something has changed. */
static void check_firewall(struct container_guard *g)
{
    int64_t now_ms = loop_now_ms(g->agent->loop);
    uint64_t subjects = digest_subjects(g);

    if (subjects) {
        g->firewall_due_ms = now_ms + FIREWALL_MS;
        if (g->version == g->facts->version && subjects == g->subjects && now_ms < g->review_due_ms)
            return;
    }
    g->version = g->facts->version;
    g->subjects = subjects;
    g->review_due_ms = now_ms + REVIEW_MS;
    problems_done(&g->firewall);
    g->firewall = (struct problems){0};
    if (subjects)
        report_firewall(g);
}

/* iptables sees the frames between the containers of a bridge only with br_netfilter. */
static void check_bridges(const struct container_guard *g, struct problems *p)
{
    if (g->guarded_count > 0 && uses_iptables(g) &&
        capture_filtered_bridges(g->agent->capture)->count == 0)
        problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                     "containers can call a guarded service of their own network past its "
                     "policies: load the module br_netfilter and set "
                     "net.bridge.bridge-nf-call-iptables=1, or use capture = nftables");
}

static void check_modules(const struct container_guard *g, struct problems *p)
{
    const char *missing = capture_missing_for_containers(g->agent->capture);

    if (!missing || !g->agent->settings.containers || !containers_exist(g->networks))
        return;
    if (capture_is_limited(g->agent->capture))
        problems_add(p, PROBLEM_CONTAINER_PORT_CLOSED,
                     "containers do not reach the mesh, because nftables may not change packets in "
                     "a user namespace: install iptables and restart the agent with capture = "
                     "auto, or set containers = off in agent.ini");
    else
        problems_add(
            p, PROBLEM_CONTAINER_PORT_CLOSED,
            "containers do not reach the mesh, because the kernel cannot copy packets: load %s "
            "and restart the agent, or set containers = off in agent.ini",
            missing);
}

static void check_networks(const struct container_guard *g, const struct local_service *s,
                           struct problems *p)
{
    const struct container *x = s->port ? find_place(g, s).container : NULL;
    bool is_guarded, is_labelled;
    char text[ADDR_TEXT_MAX];

    if (!x)
        return;
    is_guarded = inbound_access_of(g->agent, s) != CAPTURE_OPEN;
    is_labelled = runtimes_find(g->agent->runtimes, s);
    if (is_labelled && x->is_internal) {
        problems_note(p,
                      "other hosts cannot call container %.*s, because all its networks are "
                      "internal: if they must, attach it also to one that is not",
                      STR_ARG(x->name));
    }
    if (is_guarded && x->address_count == CONTAINER_ADDRESSES_MAX)
        problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                     "container %.*s is guarded at no more than %u of its addresses, counting "
                     "those for IPv6: attach it to fewer networks",
                     STR_ARG(x->name), CONTAINER_ADDRESSES_MAX);
    for (size_t i = 0; i < x->address_count; i++) {
        const struct addr *at = &x->addresses[i];

        if (addr_is_link_local(at) || containers_has_network(g->networks, at) ||
            !(is_guarded || (is_labelled && i == 0)))
            continue;
        problems_add(p, PROBLEM_APPLICATION_EXPOSED,
                     "container %.*s has the address %s outside the bridges of this host, as with "
                     "macvlan or without a gateway, where the agent can neither call nor guard it: "
                     "attach it only to bridge networks in which the host has an address",
                     STR_ARG(x->name), addr_format_ip(at, text));
        return;
    }
}

static bool note_unlisted(const struct container_guard *g, const struct local_service *s,
                          struct problems *p)
{
    struct str why =
        g->agent->runtimes ? g->agent->runtimes->why_unlisted(g->agent->runtimes) : STR_NONE;

    /* Nomad's bridge mode has no runtime, and one address. */
    if (why.n == 0 || s->consul.n > 0 || containers_are_starting(g->networks) ||
        !is_translated(g, s->port) || find_place(g, s).container ||
        inbound_access_of(g->agent, s) != CAPTURE_CLOSED)
        return false;
    problems_note(p,
                  "the container of service %.*s/%.*s is guarded only where port %u leads, so "
                  "publish it at no other port and attach it to no other network: %.*s",
                  STR_ARG(s->ns), STR_ARG(s->name), s->port, STR_ARG(why));
    return true;
}

/* It looks at the addresses of `x` from number `first` on. */
static bool share_network(const struct container_guard *g, const struct container *x, size_t first,
                          const struct container *y)
{
    for (size_t k = 0; k < y->address_count; k++) {
        for (size_t i = first; i < x->address_count; i++) {
            if (containers_share_network(g->networks, &x->addresses[i], &y->addresses[k]))
                return true;
        }
    }
    return false;
}

static bool are_apart(const struct container_guard *g, const struct container *x,
                      const struct container *y)
{
    return y != x && !y->is_internal && share_network(g, y, 0, y) &&
           !share_network(g, x, x->has_no_icc ? 1 : 0, y);
}

/* A label offers the container to the whole mesh, which includes the other networks of its host. */
static bool note_other_networks(const struct container_guard *g, const struct local_service *s,
                                struct problems *p)
{
    const struct container *x = s->port ? runtimes_find(g->agent->runtimes, s) : NULL;
    const struct agent_state *a = g->agent;
    const struct container_list *all;

    if (!x || x->is_internal || !a->settings.containers || !a->snapshot ||
        !snapshot_admits_all_members(a->snapshot, s->port))
        return false;
    all = runtimes_list(g->agent->runtimes);
    for (const struct container *y = all->items; y < all->items + all->count; y++) {
        if (!are_apart(g, x, y))
            continue;
        problems_note(p,
                      "container %.*s is a service that all members may call, and so may "
                      "containers that the runtime keeps apart from it, such as %.*s, unless "
                      "their network is internal; restrict it with an AuthorizationPolicy",
                      STR_ARG(x->name), STR_ARG(y->name));
        return true;
    }
    return false;
}

/* Says why the calls within a network of containers are not captured, with the remedy. */
static const char *why_neighbours_are_refused(const struct container_guard *g)
{
    const struct agent_state *a = g->agent;

    if (!a->settings.containers)
        return "agent.ini has containers = off: remove that setting";
    if (capture_is_limited(a->capture))
        return "nftables may not change packets in a user namespace: capture with iptables";
    if (capture_missing_for_containers(a->capture))
        return "the kernel cannot copy packets: load the modules that weft status names";
    if (!snapshot_members(a->snapshot))
        return "enableAutoMtls is off in the MeshConfig: turn it on, or call the service by its "
               "name in the mesh";
    return "the agent does not get the calls within a bridge: load the module br_netfilter and set "
           "net.bridge.bridge-nf-call-iptables=1, or call the service by its name in the mesh";
}

/* Returns another container in a network of `x` whose calls to it are not captured, or NULL. */
static const struct container *find_refused_neighbour(const struct container_guard *g,
                                                      const struct container *x)
{
    const struct container_list *all = runtimes_list(g->agent->runtimes);

    for (const struct capture_container *c = g->guarded; c < g->guarded + g->guarded_count; c++) {
        if (c->takes_containers || c->at.port == CAPTURE_SSH_PORT ||
            !addr_same_ip(&c->at, &x->addresses[0]))
            continue;
        for (const struct container *y = all->items; y < all->items + all->count; y++) {
            if (!container_has_place(y, (struct container_place){.container = x}) &&
                share_network(g, x, 0, y))
                return y;
        }
    }
    return NULL;
}

static bool note_refused_neighbour(const struct container_guard *g, const struct container *x,
                                   struct problems *p)
{
    const struct container *y = g->guarded_count > 0 ? find_refused_neighbour(g, x) : NULL;

    if (y)
        problems_note(p,
                      "container %.*s cannot call its guarded neighbour %.*s directly, because %s",
                      STR_ARG(y->name), STR_ARG(x->name), why_neighbours_are_refused(g));
    return y != NULL;
}

/* Is this port of the container that of a guarded service? */
static bool is_guarded_port(const struct container_guard *g, const struct container *x,
                            uint16_t port)
{
    for (size_t i = 0; i < g->guarded_count; i++) {
        if (g->guarded[i].at.port == port && addr_same_ip(&g->guarded[i].at, &x->addresses[0]))
            return true;
    }
    return false;
}

/* Notes the ways into a guarded container that no policy judges. */
static void note_open_ways(const struct container_guard *g, const struct local_service *s,
                           struct container_place place, struct problems *p)
{
    const struct container *x = place.container;
    const struct container_facts f = {s, place, CAPTURE_CLOSED, false};
    struct capture_container guards[CONTAINER_GUARDS_MAX];

    if (container_decide_guards(&f, &g->published, guards) > 0 && !guards[0].is_private)
        problems_note(
            p,
            "programs of this host still reach the guarded container %.*s past its "
            "policies, because %s",
            STR_ARG(x->name),
            place.is_published
                ? "its service is a published port: if they must not, make it a service "
                  "by the label weft.service instead"
                : "it is published at loopback alone: if they must not, do not publish it");
    for (const struct container_binding *b = x->bindings; b && b < x->bindings + x->binding_count;
         b++) {
        if (b->reach == CONTAINER_AT_LOOPBACK || is_guarded_port(g, x, b->port) ||
            snapshot_inbound(g->agent->snapshot, b->host_port))
            continue;
        problems_note(p,
                      "port %u of the guarded container %.*s is published at port %u, and stays "
                      "open because no service has it: register it, or do not publish it",
                      b->port, STR_ARG(x->name), b->host_port);
        return;
    }
}

static void check_log(const struct container_guard *g, struct problems *p)
{
    const char *missing = capture_missing_for_log(g->agent->capture);

    if (missing && (g->aliases.count > 0 || capture_has_guarded(g->agent->capture)))
        problems_note(p,
                      "what the guard refuses is neither counted nor predicted, because the kernel "
                      "cannot log packets: load %s, and restart the agent",
                      missing);
}

void container_guard_problems(struct container_guard *g, struct problems *p)
{
    bool is_noted = false, is_unlisted = false, is_cut_off = false;

    if (!g || !g->agent->capture)
        return;
    if (loop_now_ms(g->agent->loop) >= g->firewall_due_ms || g->version != g->facts->version)
        check_firewall(g);
    problems_add_all(p, &g->firewall);
    check_modules(g, p);
    check_log(g, p);
    check_bridges(g, p);
    container_ports_problems(g->ports, p);
    for (size_t i = 0; i < g->agent->local.service_count; i++) {
        const struct local_service *s = &g->agent->local.services[i];
        const struct container_place place =
            s->port ? find_place(g, s) : (struct container_place){0};

        check_networks(g, s, p);
        is_unlisted = is_unlisted || note_unlisted(g, s, p);
        is_noted = is_noted || note_other_networks(g, s, p);
        if (!place.container || !g->agent->snapshot ||
            inbound_access_of(g->agent, s) != CAPTURE_CLOSED)
            continue;
        is_cut_off = is_cut_off || note_refused_neighbour(g, place.container, p);
        note_open_ways(g, s, place, p);
    }
}

/* ---- life cycle ---- */

struct container_guard *container_guard_new(struct agent_state *a,
                                            const struct containers *networks,
                                            const struct firewall_facts *facts)
{
    struct container_guard *g = MEM_NEW(struct container_guard);

    g->agent = a;
    g->networks = networks;
    g->facts = facts;
    (void)container_guard_refresh(g); /* the first plan comes later */
    g->ports = container_ports_new(a);
    return g;
}

void container_guard_free(struct container_guard *g)
{
    if (!g)
        return;
    container_ports_free(g->ports);
    mem_free(g->guarded);
    alias_list_clear(&g->aliases);
    problems_done(&g->firewall);
    mem_free(g);
}
