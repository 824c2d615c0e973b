#include "cmd/agent/firewall/self_test.h"

#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/path_probe.h"
#include "cmd/agent/containers/containers.h"
#include "cmd/agent/firewall/conflicts.h"
#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/host_addresses.h"
#include "cmd/agent/ruleset/nft_trace.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/mem.h"
#include "mesh/format/dns.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/proxy.h"

#define SETTLE_MS  50    /* after a change: others usually follow */
#define PAUSE_MS   1000  /* between two tests, at least */
#define FIRST_MS   100   /* for the answers of the first round */
#define SECOND_MS  400   /* and of the second; a SYN is sent again after a second */
#define FAILING_MS 10000 /* to the next test after a failure */
#define PERIOD_MS  60000 /* otherwise; legacy iptables and routes change without notice */

#define OUTBOUND_PORT 80u
#define CHECKS_MAX    256u
#define FULL_PERCENT  90u /* of the table for connection tracking */
#define CAUSE_BYTES   1024u

enum way {
    WAY_OUTBOUND,    /* from a program to a virtual address */
    WAY_SOURCE,      /* the same from a given address of this host */
    WAY_NAMES,       /* from a program to a nameserver */
    WAY_FORWARD,     /* from the agent to a nameserver */
    WAY_INBOUND,     /* to a registered port */
    WAY_APPLICATION, /* from the agent to an application, with the address of a caller */
    WAY_ADDRESS,     /* the same to a further address of this host */
};

/* What the paths are made of. Those of two plans are equal if their bytes are. */
struct targets {
    struct addr ranges[2], server, dns[CAPTURE_DNS_MAX], apps[SELF_TEST_PORTS_MAX];
    bool is_at_all_addresses[SELF_TEST_PORTS_MAX]; /* for each of `apps` */
    uint16_t ports[SELF_TEST_PORTS_MAX];
    bool is_guarded[SELF_TEST_PORTS_MAX]; /* for each of `ports` */
    size_t dns_count, app_count, port_count;
};

struct check {
    enum way way;
    struct path_probe probe;
    /* In the second round, the same from the agent's own address, before and after. An application
     * whose queue is full ignores these, too. */
    struct path_probe controls[2];
};

struct self_test {
    bool is_routine; /* no event and no request has come since the last test */
    struct agent_state *agent;
    const struct containers *containers;
    struct task task;
    struct timer timer;
    struct targets targets;
    bool has_targets;
    struct conflict_monitor *conflicts;
    struct conflict_query query;
    /* A real query goes to the nameservers only on request, and while forwarded ones fail. */
    bool tests_forwarding;
    uint64_t failed_queries;

    unsigned round;       /* 0: no test runs */
    bool is_wanted_again; /* something has changed during this test */
    struct check checks[CHECKS_MAX];
    size_t check_count; /* after a round, only the failed ones are left */
    struct nft_trace *trace;

    int64_t started_ms;
    uint64_t runs;
    uint64_t promised_runs; /* by self_test_request; a test that is abandoned does not count */
    size_t path_count, failed_count, hidden_count;
    struct problem *broken, *hidden, *hidden_note, *same_bit;
};

/* ---- paths ---- */

static struct check *add_check(struct self_test *t, enum way way, const struct path *path)
{
    struct check *c = &t->checks[t->check_count];

    if (t->check_count == CHECKS_MAX || !path_probe_open(&c->probe, path))
        return NULL;
    c->way = way;
    c->controls[0] = c->controls[1] = (struct path_probe){.fd = -1};
    t->check_count++;
    path_probe_send(&c->probe);
    return c;
}

static bool has_route(const struct addr *to)
{
    struct addr source;

    return local_address_towards(to, &source);
}

/* The answers to a caller need a route, so the probe poses as the server if there is one to it. The
 * first address of a virtual range belongs to no service. */
static struct addr some_caller(const struct self_test *t, uint8_t family)
{
    const struct addr *server = &t->targets.server;

    if (server->family == family && !local_address_exists(server) && has_route(server))
        return *server;
    return t->targets.ranges[family == 6];
}

/* VPNs admit the addresses of their network only from their own interface, so the probe poses as a
 * neighbour. A path that cannot be probed is left out. */
static void probe_further_address(struct self_test *t, const struct addr *to)
{
    struct path path = {.from = *to, .to = *to, .mark = t->agent->settings.marks.caller};

    path.from.ip[to->family == 4 ? 3 : 15] ^= 1;
    if (local_address_exists(&path.from) || !has_route(&path.from))
        path.from = some_caller(t, to->family);
    if (path.from.family && local_address_exists(to))
        (void)add_check(t, WAY_ADDRESS, &path);
}

/* Returns true if the answer has come back already. */
static bool probe_application(struct self_test *t, const struct addr *app)
{
    struct path path = {
        .from = some_caller(t, app->family), .to = *app, .mark = t->agent->settings.marks.caller};
    struct check *c = path.from.family ? add_check(t, WAY_APPLICATION, &path) : NULL;

    return c && path_probe_poll(&c->probe) != PATH_SILENT;
}

/* Further addresses are probed only where answers come back, lest these go to the neighbours. */
static void probe_applications(struct self_test *t, const struct host_addresses *further)
{
    const struct targets *x = &t->targets;
    bool answers[SELF_TEST_PORTS_MAX];

    for (size_t i = 0; i < x->app_count; i++)
        answers[i] = probe_application(t, &x->apps[i]);
    for (size_t i = 0; i < x->app_count; i++) {
        for (size_t k = 0; k < further->count && answers[i] && x->is_at_all_addresses[i]; k++) {
            struct addr to = addr_with_port(further->list[k].at, x->apps[i].port);

            if (!addr_eq(&to, &x->apps[i]))
                probe_further_address(t, &to);
        }
    }
}

/* The agent answers over lo, and a VPN may admit packets to its address only from its interface. */
static void probe_sources(struct self_test *t, const struct host_addresses *own)
{
    for (size_t i = 0; i < own->count; i++) {
        const struct addr *from = &own->list[i].at;
        const struct path path = {
            .from = *from,
            .to = addr_with_port(t->targets.ranges[from->family == 6], OUTBOUND_PORT),
            .is_from_host = true};

        if (path.to.family)
            (void)add_check(t, WAY_SOURCE, &path);
    }
}

/* Resolvers answer for this name without asking others (RFC 6761 section 6.3). */
static void probe_forwarding(struct self_test *t)
{
    static const char query[] = "wf\1\0\0\1\0\0\0\0\0\0\11localhost\0\0\1\0\1";
    struct path path = {.mark = t->agent->settings.marks.own,
                        .datagram = {query, sizeof(query) - 1},
                        .takes_any_answer = true};

    for (size_t i = 0; i < t->targets.dns_count && t->tests_forwarding; i++) {
        path.to = t->targets.dns[i];
        (void)add_check(t, WAY_FORWARD, &path);
    }
    t->tests_forwarding = false;
}

/* A path that cannot be probed is left out. */
static void probe_all(struct self_test *t)
{
    const struct targets *x = &t->targets;
    const struct addr *own = model_local_address(&t->agent->self);
    struct host_addresses all = {0};

    for (size_t i = 0; i < COUNT(x->ranges); i++) {
        if (x->ranges[i].family)
            (void)add_check(t, WAY_OUTBOUND,
                            &(struct path){.to = addr_with_port(x->ranges[i], OUTBOUND_PORT)});
    }
    for (size_t i = 0; i < x->dns_count; i++) {
        if (has_route(&x->dns[i]))
            (void)add_check(t, WAY_NAMES,
                            &(struct path){.to = x->dns[i], .datagram = STR(DNS_PROBE)});
    }
    for (size_t i = 0; i < x->port_count && local_address_exists(own); i++)
        (void)add_check(t, WAY_INBOUND, &(struct path){.to = addr_with_port(*own, x->ports[i])});
    host_addresses_refresh(&all, t->containers, loop_now_ms(t->agent->loop));
    probe_applications(t, &all);
    probe_sources(t, &all);
    probe_forwarding(t);
}

static bool is_from_caller(const struct check *c)
{
    return c->way == WAY_APPLICATION || c->way == WAY_ADDRESS;
}

static void close_check(struct check *c)
{
    path_probe_close(&c->probe);
    for (size_t i = 0; i < COUNT(c->controls); i++)
        path_probe_close(&c->controls[i]);
}

/* Where no program listens, the refusal has come the whole way. */
static bool has_passed(struct check *c)
{
    enum path_result result = path_probe_poll(&c->probe);

    /* What has left this host is no longer a matter of its rules. */
    if (c->way == WAY_FORWARD && !c->probe.is_dropped && !local_address_exists(&c->probe.path.to))
        return true;
    if (c->way == WAY_SOURCE) /* an address may have no route on purpose, or be gone by now */
        return result == PATH_ANSWERED || c->probe.is_unsent ||
               !local_address_exists(&c->probe.path.from);
    return result == PATH_ANSWERED || (result == PATH_REFUSED && c->way != WAY_OUTBOUND);
}

static void drop_passed(struct self_test *t)
{
    size_t kept = 0;

    for (size_t i = 0; i < t->check_count; i++) {
        if (has_passed(&t->checks[i]))
            close_check(&t->checks[i]);
        else
            t->checks[kept++] = t->checks[i];
    }
    t->check_count = kept;
}

static void probe_control(struct self_test *t, struct check *c, size_t index)
{
    const struct path path = {.to = c->probe.path.to, .mark = t->agent->settings.marks.own};

    if (is_from_caller(c) && path_probe_open(&c->controls[index], &path))
        path_probe_send(&c->controls[index]);
}

static void probe_again(struct self_test *t)
{
    struct nft_trace_flow flows[CHECKS_MAX];
    size_t count = 0;

    for (size_t i = 0; i < t->check_count; i++) {
        struct check c = t->checks[i];

        close_check(&c);
        if (!path_probe_open(&c.probe, &t->checks[i].probe.path))
            continue;
        flows[count] =
            (struct nft_trace_flow){c.probe.port, c.probe.path.to.port, is_from_caller(&c)};
        t->checks[count++] = c;
    }
    t->check_count = count;
    t->trace = count > 0 ? nft_trace_open(flows, count) : NULL;
    for (size_t i = 0; i < t->check_count; i++) {
        probe_control(t, &t->checks[i], 0);
        path_probe_send(&t->checks[i].probe);
        probe_control(t, &t->checks[i], 1);
    }
}

/* ---- the verdict ---- */

/* Appends what is at fault, and the remedy. Returns true if that is a rule of the firewall. */
static bool blame(struct self_test *t, size_t index, struct buf *out)
{
    struct nft_trace_place place;

    if (t->trace && nft_trace_blame(t->trace, index, &place, out)) {
        if (str_starts(place.table, STR("wg-quick-")))
            buf_printf(out,
                       "; add \"PostUp = nft insert rule %s wg-quick-%%i preraw iif lo accept\" to "
                       "[Interface] in the tunnel's file, and restart the tunnel",
                       t->checks[index].probe.path.to.family == 6 ? "ip6" : "ip");
        else if (str_eq(place.table, STR("firewalld")) &&
                 str_eq(place.chain, STR("filter_PREROUTING")))
            buf_adds(out, "; set capture = nftables in agent.ini, or IPv6_rpfilter=no in "
                          "firewalld.conf");
        else if (t->checks[index].way == WAY_FORWARD)
            buf_adds(out, "; change it, so that it leaves the queries of the agent alone");
        else
            buf_adds(out, "; change it, so that it leaves this port or the interface lo alone");
        return true;
    }
    buf_adds(out, "the routing rule \"");
    if (capture_find_conflict(t->agent->capture, CAPTURE_RULE_AHEAD, out)) {
        buf_adds(out, "\" comes before those of the agent; give it a priority above 0");
        return false;
    }
    buf_clear(out);
    buf_adds(out, "the rule at fault is not known; ");
    if (is_from_caller(&t->checks[index]) &&
        file_flag_is_on("/proc/sys/net/ipv4/conf/all/src_valid_mark"))
        buf_adds(out, "if the application is in a container, src_valid_mark drops its answers: set "
                      "the sysctl net.ipv4.conf.BRIDGE.accept_local to 1; otherwise ");
    buf_adds(out, "look for it in iptables-legacy-save and ip rule");
    return false;
}

static void raise_broken(struct self_test *t, const struct check *c, struct str cause)
{
    static const char *const what[] = {
        [WAY_OUTBOUND] = "calls to services do not reach the agent",
        [WAY_NAMES] = "queries for names of the mesh do not reach the agent",
        [WAY_FORWARD] = ("names outside the mesh are not resolved, because the queries that the "
                         "agent forwards get no answer"),
        [WAY_INBOUND] = "calls to this host do not reach the agent",
        [WAY_APPLICATION] = "the agent does not reach an application",
        [WAY_ADDRESS] = "the agent does not reach an application",
    };
    char to[ADDR_TEXT_MAX], from[ADDR_TEXT_MAX];

    if (c->way == WAY_SOURCE) {
        problem_raise(&t->broken, PROBLEM_CAPTURE_BROKEN,
                      "calls to the mesh from the address %s of this host fail: %.*s",
                      addr_format_ip(&c->probe.path.from, from), STR_ARG(cause));
        return;
    }
    problem_raise(&t->broken, PROBLEM_CAPTURE_BROKEN, "%s (a probe to %s fails): %.*s",
                  what[c->way], addr_format(&c->probe.path.to, to), STR_ARG(cause));
}

#define HIDDEN "the application at %s sees an address of this host, not that of its caller: %.*s"

struct verdict {
    struct addr hidden[CHECKS_MAX]; /* family 0: the port at every address */
    size_t hidden_count, failed_count;
    bool is_broken, has_hidden, has_note;
};

/* Only the first failure of each kind is reported: one rule usually causes all. */
static void judge(struct self_test *t, size_t index, struct verdict *v, struct buf *cause)
{
    struct check *c = &t->checks[index];
    const struct addr *to = &c->probe.path.to;
    bool is_blamed = blame(t, index, cause);
    bool is_by_design =
        !is_blamed && containers_has_network(t->containers, to) && !local_address_exists(to);
    char text[ADDR_TEXT_MAX];

    addr_format(to, text);
    if (path_probe_poll(&c->controls[0]) == PATH_SILENT ||
        path_probe_poll(&c->controls[1]) == PATH_SILENT) {
        /* An application that is merely busy is a matter for health checks, and a further address
         * may be closed on purpose. */
        if (c->way == WAY_ADDRESS || (c->way == WAY_APPLICATION && !is_blamed))
            return;
        /* A nameserver may be silent by itself. */
        if (c->way == WAY_FORWARD && !is_blamed && !c->probe.is_dropped)
            return;
        t->tests_forwarding |= c->way == WAY_FORWARD;
        if (!v->is_broken)
            raise_broken(t, c, buf_str(cause));
        v->is_broken = true;
    } else if (c->way == WAY_APPLICATION && !is_by_design) {
        v->hidden[v->hidden_count++] = (struct addr){.port = to->port};
        if (!v->has_hidden)
            problem_raise(&t->hidden, PROBLEM_CALLERS_HIDDEN, HIDDEN, text,
                          STR_ARG(buf_str(cause)));
        v->has_hidden = true;
    } else {
        if (is_by_design) {
            buf_clear(cause);
            buf_adds(cause, "its container does not answer other hosts by this network, as with an "
                            "internal network or with several");
        }
        v->hidden[v->hidden_count++] = *to;
        if (!v->has_note)
            problem_raise_note(&t->hidden_note, HIDDEN, text, STR_ARG(buf_str(cause)));
        v->has_note = true;
    }
    v->failed_count++;
}

static void check_mask(struct self_test *t, struct buf *rule)
{
    buf_clear(rule);
    if (capture_find_conflict(t->agent->capture, CAPTURE_RULE_SAME_BIT, rule))
        problem_raise(&t->same_bit, PROBLEM_MARK_CONFLICT,
                      "the routing rule \"%.*s\" shows that another program uses the agent's bits "
                      "of the packet mark, %#x; choose two others with mark_mask in agent.ini, "
                      "then restart the agent",
                      STR_ARG(buf_str(rule)), t->agent->settings.marks.mask);
    else
        problem_clear(&t->same_bit);
}

static void look_for_conflicts(struct self_test *t, bool is_routine)
{
    if (capture_has_ipv6(t->agent->capture))
        str_fit(t->query.ipv6_bridge, sizeof(t->query.ipv6_bridge),
                containers_ipv6_bridge(t->containers));
    t->query.has_aardvark = containers_use_aardvark(t->containers);
    conflict_monitor_look(t->conflicts, &t->query, is_routine);
}

static void conclude(struct self_test *t)
{
    struct verdict v = {0};
    struct buf cause;

    /* Probes are then dropped at random, which says nothing about the firewall. */
    if (t->check_count > 0 && conntrack_exceeds(CONNTRACK_PROC, FULL_PERCENT)) {
        t->runs++;
        return;
    }
    buf_init(&cause, CAUSE_BYTES);
    for (size_t i = 0; i < t->check_count; i++) {
        buf_clear(&cause);
        if (!has_passed(&t->checks[i]))
            judge(t, i, &v, &cause);
    }
    check_mask(t, &cause);
    look_for_conflicts(t, t->is_routine);
    buf_done(&cause);
    if (!v.is_broken)
        problem_clear(&t->broken);
    if (!v.has_hidden)
        problem_clear(&t->hidden);
    if (!v.has_note)
        problem_clear(&t->hidden_note);
    proxy_hide_callers(t->agent->proxy, v.hidden, v.hidden_count);
    if (v.failed_count > 0 && v.failed_count != t->failed_count)
        log_warn("%zu of %zu probes of capture have failed: see weft status", v.failed_count,
                 t->path_count);
    if (v.failed_count == 0 && t->failed_count > 0)
        log_info("all probes of capture pass again");
    t->failed_count = v.failed_count;
    t->hidden_count = v.hidden_count;
    t->runs++;
}

/* ---- the course of a test ---- */

static void end_test(struct self_test *t)
{
    for (size_t i = 0; i < t->check_count; i++)
        close_check(&t->checks[i]);
    nft_trace_close(t->trace);
    t->trace = NULL;
    t->check_count = t->round = 0;
}

static void schedule(struct self_test *t)
{
    int64_t at_ms = MAX(loop_now_ms(t->agent->loop) + SETTLE_MS, t->started_ms + PAUSE_MS);

    t->is_routine = false;
    if (t->round > 0)
        t->is_wanted_again = true;
    else if (t->timer.at_ms == 0 || at_ms < t->timer.at_ms)
        timer_set(&t->timer, at_ms);
}

static bool has_rules(const struct self_test *t)
{
    const struct agent_state *a = t->agent;

    return a->capture && !a->is_stopping && !capture_is_lent(a->capture);
}

static void begin_test(struct self_test *t)
{
    t->started_ms = loop_now_ms(t->agent->loop);
    t->is_wanted_again = false;
    t->round = 1;
    probe_all(t);
    t->path_count = t->check_count;
}

static void step(struct task *task, unsigned notes)
{
    struct self_test *t = CONTAINER(task, struct self_test, task);
    struct capture *capture = t->agent->capture;

    (void)notes; /* the timer's alone */
    /* Rules that are refused are a problem of their own. */
    if (!t->has_targets || !has_rules(t) || capture_state(capture) != CAPTURE_IN_FORCE) {
        end_test(t);
        timer_in(&t->timer,
                 capture && capture_state(capture) == CAPTURE_UNDER_WAY ? SETTLE_MS : PAUSE_MS);
        return;
    }
    if (t->round == 0) {
        begin_test(t);
        drop_passed(t);
    } else if (t->round == 1) {
        t->round = 2;
        drop_passed(t);
        probe_again(t);
    } else {
        t->round = 3;
    }
    if (t->check_count > 0 && t->round < 3) {
        timer_in(&t->timer, t->round == 1 ? FIRST_MS : SECOND_MS);
        return;
    }
    conclude(t);
    t->is_routine = true;
    end_test(t);
    timer_in(&t->timer, t->failed_count > 0 ? FAILING_MS : PERIOD_MS);
    if (t->is_wanted_again || t->runs < t->promised_runs)
        schedule(t);
}

/* ---- interface ---- */

static void list_applications(const struct snapshot *s, struct targets *x)
{
    for (size_t i = 0; i < s->cluster_count && x->app_count < SELF_TEST_PORTS_MAX; i++) {
        const struct cluster *c = s->clusters[i];

        if (c->kind != CLUSTER_LOCAL || !c->local.family || c->local_socket.n > 0)
            continue;
        x->is_at_all_addresses[x->app_count] = c->keeps_destination;
        x->apps[x->app_count++] = c->local;
    }
}

void self_test_plan(struct self_test *t, const struct capture_plan *p,
                    const struct gate_port *ports, size_t port_count)
{
    struct targets x;

    if (!t || p->only_guard)
        return;
    memset(&x, 0, sizeof(x)); /* what is between the members counts, too */
    x.ranges[0] = p->range4.base;
    if (capture_has_ipv6(t->agent->capture))
        x.ranges[1] = p->range6.base;
    if (p->server_count > 0)
        x.server = p->servers[0];
    for (size_t i = 0; i < p->dns_count; i++) {
        if (!addr_is_link_local(&p->dns[i].server)) /* it would need its interface */
            x.dns[x.dns_count++] = addr_with_port(p->dns[i].server, 53);
    }
    t->query = (struct conflict_query){.has_firewall_checks = t->agent->settings.firewall_checks,
                                       .uses_iptables =
                                           capture_mode(t->agent->capture) == CAPTURE_IPTABLES,
                                       .agent_user = geteuid()};
    conflicts_take_plan(&t->query, p);
    t->query.host = *model_local_address(&t->agent->self);
    for (size_t i = 0; i < port_count; i++)
        conflicts_add_container(&t->query, &ports[i]);
    for (size_t i = 0; i < p->inbound_count; i++) {
        if (p->inbound[i].access != CAPTURE_OPEN && p->inbound[i].access != CAPTURE_GUARDED)
            continue;
        conflicts_add_port(&t->query, p->inbound[i].port);
        if (x.port_count == SELF_TEST_PORTS_MAX)
            continue;
        x.is_guarded[x.port_count] = p->inbound[i].access == CAPTURE_GUARDED;
        x.ports[x.port_count++] = p->inbound[i].port;
    }
    list_applications(t->agent->snapshot, &x);
    if (t->has_targets && str_eq((struct str){(const char *)&x, sizeof(x)},
                                 (struct str){(const char *)&t->targets, sizeof(x)}))
        return;
    memcpy(&t->targets, &x, sizeof(x));
    t->has_targets = true;
    end_test(t); /* its ports may be closed by now */
    t->started_ms = 0;
    schedule(t);
}

uint64_t self_test_request(struct self_test *t)
{
    if (!t || !t->has_targets || !has_rules(t) ||
        capture_state(t->agent->capture) == CAPTURE_REFUSED)
        return 0;
    t->tests_forwarding = true;
    schedule(t);
    t->promised_runs = MAX(t->promised_runs, t->runs + (t->round > 0 ? 2 : 1));
    return t->promised_runs;
}

void self_test_note_change(struct self_test *t)
{
    if (t)
        schedule(t);
}

void self_test_note_reading(struct self_test *t)
{
    if (t && t->is_routine && has_rules(t)) /* otherwise a test is due, which looks too */
        look_for_conflicts(t, true);
}

bool self_test_is_busy(const struct self_test *t)
{
    return t && t->has_targets && has_rules(t) &&
           (!t->is_routine || conflict_monitor_is_busy(t->conflicts));
}

void self_test_hurry(struct self_test *t)
{
    if (t && !t->is_routine && t->round == 0)
        timer_in(&t->timer, 0);
}

void self_test_note_failed_queries(struct self_test *t, uint64_t count)
{
    if (!t || count == t->failed_queries ||
        loop_now_ms(t->agent->loop) < t->started_ms + FAILING_MS)
        return;
    t->failed_queries = count;
    t->tests_forwarding = true;
    schedule(t);
}

bool self_test_hides_callers(const struct self_test *t)
{
    return t && t->hidden_count > 0;
}

void self_test_json(const struct self_test *t, struct json_writer *w, const char *name)
{
    if (!t)
        return;
    json_object(w, name);
    json_uint(w, "runs", t->runs);
    json_uint(w, "paths", t->path_count);
    json_uint(w, "failed", t->failed_count);
    json_end(w);
}

struct self_test *self_test_new(struct agent_state *a, const struct containers *containers,
                                const struct firewall_facts *facts)
{
    struct self_test *t = MEM_NEW(struct self_test);

    t->agent = a;
    t->containers = containers;
    t->conflicts = conflict_monitor_new(a->loop, facts);
    task_init(&t->task, a->loop, step);
    timer_init(&t->timer, &t->task, 1);
    return t;
}

void self_test_free(struct self_test *t)
{
    if (!t)
        return;
    end_test(t);
    timer_stop(&t->timer);
    task_forget(&t->task);
    problem_clear(&t->broken);
    problem_clear(&t->hidden);
    problem_clear(&t->hidden_note);
    problem_clear(&t->same_bit);
    conflict_monitor_free(t->conflicts);
    mem_free(t);
}
