#include "cmd/agent/firewall/conflicts.h"

#include <string.h>
#include <time.h>

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/capture/marks.h"
#include "cmd/agent/capture/routes.h"
#include "cmd/agent/firewall/firewall_blocks.h"
#include "cmd/agent/firewall/firewall_notes.h"
#include "cmd/agent/firewall/firewall_reader.h"
#include "cmd/agent/firewall/firewall_report.h"
#include "cmd/agent/ruleset/firewall.h"
#include "cmd/agent/ruleset/ruleset.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/loop.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"

#define WHERE_BYTES       1024u
#define LOOK_MS           30000
#define LOOK_SHARE        10 /* looking takes a tenth of a CPU at most */
#define NOTES_MAX         13u
#define RESOLV_CONF_BYTES (64u << 10)
#define FTP_PORT          21u

static const enum problem_code codes[] = {PROBLEM_MARK_CONFLICT, PROBLEM_HELPER_CONFLICT,
                                          PROBLEM_FIREWALL_BLOCKS_CALLS};

struct conflict_monitor {
    struct task task;
    struct timer timer;
    struct offload *job;
    struct conflict_query query; /* the newest */
    bool is_wanted;              /* a look that has not begun */
    int64_t next_ms;             /* when it may begin */
    const struct firewall_facts *facts;
    uint64_t version; /* of the facts when the last look began */
    int64_t review_ms;
    struct problem *problems[COUNT(codes)], *notes[NOTES_MAX];
};

struct conflict_job {
    struct conflict_query query;
    struct ruleset *rules; /* referenced; NULL: they could not be read */
    struct err failure;
    int64_t cost_ms;
    struct problems found;
};

void conflicts_take_plan(struct conflict_query *q, const struct capture_plan *p)
{
    q->mark_mask = p->marks.mask;
    q->has_containers = p->has_containers;
    q->neighbour = p->neighbours[0];
    for (size_t i = 0; i < MIN(p->listener_count, COUNT(q->app_ports)); i++)
        q->app_ports[q->app_port_count++] = p->listeners[i].port;
    for (size_t i = 0; i < MIN(p->service_count, COUNT(q->members)); i++)
        q->members[q->member_count++] = p->services[i];
    for (size_t i = 0; p->bridge_count > 0 && i < MIN(p->local_count, COUNT(q->networks)); i++)
        q->networks[q->network_count++] = p->local[i];
}

void conflicts_add_port(struct conflict_query *q, uint16_t port)
{
    q->ports[port / 8] |= (uint8_t)BIT(port % 8);
}

bool conflicts_has_port(const struct conflict_query *q, unsigned port)
{
    return q->ports[port / 8] & BIT(port % 8);
}

void conflicts_add_container(struct conflict_query *q, const struct gate_port *port)
{
    if (q->container_count < COUNT(q->containers))
        q->containers[q->container_count++] = *port;
}

/* The two highest bits that no rule uses, from those of the default down; or 0. */
static uint32_t find_free_mask(struct str rules)
{
    uint32_t bit = capture_marks(CAPTURE_MARK_MASK).own, mask = 0;
    struct buf ignored;

    buf_init(&ignored, WHERE_BYTES);
    for (; bit && __builtin_popcount(mask) < 2; bit >>= 1)
        mask |= firewall_uses_marks(rules, bit, &ignored) ? 0 : bit;
    buf_done(&ignored);
    return __builtin_popcount(mask) == 2 ? mask : 0;
}

static void report_marks(uint32_t mask, struct str rules, struct str where, struct problems *out)
{
    uint32_t unused = find_free_mask(rules);

    if (unused)
        problems_add(out, PROBLEM_MARK_CONFLICT,
                     "%.*s uses the agent's bits of the packet mark, %#x; set mark_mask = %#x in "
                     "agent.ini, then restart the agent",
                     STR_ARG(where), mask, unused);
    else
        problems_add(out, PROBLEM_MARK_CONFLICT,
                     "%.*s uses the agent's bits of the packet mark, %#x, and no others are free; "
                     "change that rule",
                     STR_ARG(where), mask);
}

static void check_routing_rules(struct problems *out)
{
    struct err ignored; /* capture reports it */
    struct routes *routes = routes_open(&ignored);
    struct buf rule;

    buf_init(&rule, WHERE_BYTES);
    if (routes && routes_find_conflict(routes, CAPTURE_RULE_BY_CALLER, &rule))
        problems_note(out,
                      "the routing rule \"%.*s\" (ip rule) selects by the caller, and does not "
                      "apply to calls by name, which the agent makes; " FIREWALL_UNAPPLIED_REMEDY,
                      STR_ARG(buf_str(&rule)));
    buf_done(&rule);
    routes_close(routes);
}

/* Does a rule give a helper to calls from any host to this port? */
static bool has_helper(const struct conflict_query *q, struct str rules, uint16_t port,
                       struct buf *where)
{
    struct rule_packet p = {.to = q->host.family ? q->host : (struct addr){.family = 4},
                            .in.is_unknown = true,
                            .user = RULE_NO_USER,
                            .is_to_host = true,
                            .asks_kernel = true};

    p.to.port = port;
    return firewall_has_helper(rules, &p, where);
}

static void check_rules(const struct conflict_query *q, const struct ruleset *r,
                        struct problems *out)
{
    const struct str rules = ruleset_text(r);
    struct buf where;

    firewall_blocks_find(r, q, out);
    firewall_notes_find(r, q, out);
    buf_init(&where, WHERE_BYTES);
    if (firewall_uses_marks(rules, q->mark_mask, &where))
        report_marks(q->mark_mask, rules, buf_str(&where), out);
    buf_clear(&where);
    if (!q->has_firewall_checks &&
        firewall_names_destination(rules, q->members, q->member_count, &where))
        problems_note(out,
                      "%.*s decides by the address of a member, but calls to the name of a "
                      "service go to " CAPTURE_RANGE4
                      " and do not meet it; " FIREWALL_CHECKS_REMEDY,
                      STR_ARG(buf_str(&where)));
    buf_clear(&where);
    if (q->ipv6_bridge[0] && firewall_drops_ipv6_from(rules, q->ipv6_bridge, &where))
        problems_note(out,
                      "chain %.*s seems to drop the IPv6 of the containers on %s, whose calls to "
                      "the mesh then wait before they try IPv4; admit it, as by ip6tables -I "
                      "FORWARD -i %s -j ACCEPT, or make that network without IPv6",
                      STR_ARG(buf_str(&where)), q->ipv6_bridge, q->ipv6_bridge);
    buf_clear(&where);
    for (unsigned port = 1; port <= UINT16_MAX && where.n == 0; port++) {
        if (conflicts_has_port(q, port) && has_helper(q, rules, (uint16_t)port, &where))
            problems_add(out, PROBLEM_HELPER_CONFLICT,
                         "%.*s has a connection tracking helper read port %u, which members "
                         "encrypt, so the firewall does not admit their data connections; admit "
                         "those ports instead of using the helper (vsftpd: pasv_min_port to "
                         "pasv_max_port), or do not register port %u",
                         STR_ARG(buf_str(&where)), port, port);
    }
    buf_done(&where);
}

/* With a search domain, a container also asks for a name with a dot. Podman copies it from this
 * file, whatever the agent's setting is. */
static void check_short_names(struct problems *out)
{
    struct err ignored;
    struct buf text;
    size_t at;

    buf_init(&text, RESOLV_CONF_BYTES);
    if (file_read("/etc/resolv.conf", &text, &ignored) == 0 &&
        (!str_find(buf_str(&text), STR("search "), &at) ||
         str_find(buf_str(&text), STR("search .\n"), &at)))
        problems_note(out, "in Podman's own networks, aardvark-dns forwards no name without a dot: "
                           "call NAME.mesh there, or start containers with --dns-search mesh");
    buf_done(&text);
}

/* `rules` is NULL if reading them has failed with `err`. */
static void find_in(const struct conflict_query *q, const struct ruleset *rules,
                    const struct err *err, struct problems *out)
{
    if (rules)
        check_rules(q, rules, out);
    else if (err->code == ERR_LIMIT)
        problems_note(out,
                      "the firewall was not checked for conflicts with capture: %s; look for "
                      "its marks and helpers with nft list ruleset",
                      err->text);
    check_routing_rules(out);
    if (q->has_aardvark)
        check_short_names(out);
    if (conflicts_has_port(q, FTP_PORT))
        problems_note(out, "the address of a service does not serve the data connections of FTP; "
                           "let FTP clients call this host by its own name or address");
}

void conflicts_find(const struct conflict_query *q, struct problems *out)
{
    struct err err = {0};
    struct ruleset *rules = ruleset_read(&err);

    find_in(q, rules, &err, out);
    ruleset_free(rules);
}

/* ---- in the agent ---- */

static void work(void *data)
{
    struct conflict_job *job = data;
    struct timespec used = {0};

    find_in(&job->query, job->rules, &job->failure, &job->found);
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used); /* the thread is new */
    job->cost_ms = used.tv_sec * 1000 + used.tv_nsec / 1000000;
}

static void release(void *data)
{
    struct conflict_job *job = data;

    ruleset_free(job->rules);
    problems_done(&job->found);
    mem_free(job);
}

static void publish(struct conflict_monitor *m, const struct problems *found)
{
    const struct problem_list *list = &found->problems;

    for (size_t kind = 0; kind < COUNT(codes); kind++) {
        size_t i = 0;

        while (i < list->count && !str_eq(list->codes[i], problem_code_name(codes[kind])))
            i++;
        if (i < list->count)
            problem_raise(&m->problems[kind], codes[kind], "%.*s", STR_ARG(list->items[i]));
        else
            problem_clear(&m->problems[kind]);
    }
    for (size_t i = 0; i < NOTES_MAX; i++) {
        if (i < found->notes.count)
            problem_raise_note(&m->notes[i], "%.*s", STR_ARG(found->notes.items[i]));
        else
            problem_clear(&m->notes[i]);
    }
}

/* After a failure the last result stays until the next self-test. */
static void on_done(void *owner, void *data, const struct err *failure)
{
    struct conflict_monitor *m = owner;
    const struct conflict_job *job = data;
    int64_t now_ms = loop_now_ms(m->task.loop);

    m->job = NULL;
    m->next_ms = now_ms + (failure ? 0 : MIN(LOOK_SHARE * job->cost_ms, (int64_t)LOOK_MS));
    if (failure)
        m->review_ms = 0;
    else
        publish(m, &job->found);
    if (m->is_wanted)
        timer_set(&m->timer, m->next_ms);
}

static void start_look(struct task *t, unsigned notes)
{
    struct conflict_monitor *m = CONTAINER(t, struct conflict_monitor, task);
    struct conflict_job *job = MEM_NEW(struct conflict_job);

    (void)notes; /* the timer's alone */
    job->query = m->query;
    job->failure = m->facts->failure;
    job->rules = job->failure.code ? NULL : ruleset_ref(m->facts->rules);
    m->version = m->facts->version;
    m->review_ms = job->rules ? loop_now_ms(t->loop) + CONFLICT_REVIEW_MS : 0;
    m->is_wanted = false;
    m->job = offload_start(t->loop, &(struct offload_job){STR("nftables"), job, work, release},
                           LOOK_MS, on_done, m);
}

void conflict_monitor_look(struct conflict_monitor *m, const struct conflict_query *q,
                           bool is_routine)
{
    if (is_routine && m->version == m->facts->version && loop_now_ms(m->task.loop) < m->review_ms &&
        str_eq((struct str){(const char *)q, sizeof(*q)},
               (struct str){(const char *)&m->query, sizeof(*q)}))
        return;
    memcpy(&m->query, q, sizeof(*q)); /* with what is between the members */
    if (!m->job && !m->is_wanted)
        timer_set(&m->timer, m->next_ms);
    m->is_wanted = true;
}

bool conflict_monitor_is_busy(const struct conflict_monitor *m)
{
    return m->job || m->is_wanted;
}

struct conflict_monitor *conflict_monitor_new(struct loop *l, const struct firewall_facts *facts)
{
    struct conflict_monitor *m = MEM_NEW(struct conflict_monitor);

    m->facts = facts;
    task_init(&m->task, l, start_look);
    timer_init(&m->timer, &m->task, 1);
    return m;
}

void conflict_monitor_free(struct conflict_monitor *m)
{
    offload_cancel(m->job);
    timer_stop(&m->timer);
    task_forget(&m->task);
    for (size_t i = 0; i < COUNT(codes); i++)
        problem_clear(&m->problems[i]);
    for (size_t i = 0; i < NOTES_MAX; i++)
        problem_clear(&m->notes[i]);
    mem_free(m);
}
