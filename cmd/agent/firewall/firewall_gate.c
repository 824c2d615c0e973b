#include "cmd/agent/firewall/firewall_gate.h"

#include <errno.h>
#include <linux/netfilter/nfnetlink.h>
#include <pthread.h>
#include <string.h>
#include <time.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/firewall/firewall_packet.h"
#include "cmd/agent/firewall/firewall_report.h"
#include "cmd/agent/ruleset/kernel_sets.h"
#include "cmd/agent/ruleset/legacy_dump.h"
#include "cmd/agent/ruleset/ruleset.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "mesh/os/local_address.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"
#include "proxy/proxy.h"
#include "proxy/worker/gate.h"

#define SETTLE_MS  100    /* after a change: others usually follow */
#define PAUSE_MS   1000   /* between two readings, and ten times what the last one has cost */
#define PERIOD_MS  5000   /* legacy iptables, ipsets and bridges change without an event */
#define RENEW_MS   20     /* a reading that costs more is not done on a worker */
#define REPORT_MS  600000 /* after a call that was refused or not decided */
#define REVIEW_MS  30000  /* of kept connections, for sets whose change is not noticed */
#define READ_MS    30000
#define ANSWERS    1024u
#define REFUSAL_MS 100 /* short, because a reload of the firewall refuses all for a moment */
#define ANSWER_MS  2000

enum { NOTE_CHANGE = 1, NOTE_TIMER = 2 };

struct question {
    uint32_t kind, user;
    uint16_t called_port, port;
    uint8_t from[16], called[16], endpoint[16];
};

struct answer {
    struct question question;
    int64_t until_ms;
    bool admits;
};

struct reading {
    int64_t generation;           /* that of the last reading at first */
    bool tests_user, tests_ipset; /* likewise */
    uint64_t ipsets;
    bool uses_iptables, has_legacy, is_unchanged;
    struct account_ids users;
    struct ruleset *rules;
    unsigned refusing;
    struct bridges filtered;
    int64_t cost_ms;
    struct err err;
};

struct firewall_gate {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct watch changes;
    struct offload *job;
    int64_t next_read_ms; /* the earliest */
    int64_t next_review_ms;
    struct problem *unread;
    int64_t read_generation; /* that of `refusing` */
    bool uses_iptables, tests_ipset;
    uint64_t ipsets;          /* their digest */
    struct account_ids users; /* none, unless a rule tests the user */
    unsigned refusing;        /* the paths on which a rule may refuse */

    pthread_mutex_t lock; /* for the following */
    int64_t generation, changed_ms, cost_ms;
    struct ruleset *rules;
    struct bridges filtered;
    struct buf undecided; /* why the last such call was */
    int64_t undecided_until_ms;
    struct buf refused; /* a call, and the rule that has refused it */
    int64_t refused_until_ms;
    struct gate_port ports[LIMIT_SERVICES_PER_HOST];
    size_t port_count;
    struct addr neighbours[2]; /* of the plan */
    struct answer *answers;
};

/* ---- on a worker ---- */

static int64_t read_clock_ms(clockid_t clock)
{
    struct timespec now;

    (void)clock_gettime(clock, &now); /* Linux always has the two that are used */
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int64_t now_ms(void)
{
    return read_clock_ms(CLOCK_MONOTONIC_COARSE);
}

/* The kernel's counters and log do not show it. */
static void note_refusal(struct firewall_gate *g, enum ruleset_path path,
                         const struct rule_packet *p)
{
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    if (now_ms() < g->refused_until_ms)
        return;
    buf_clear(&g->refused);
    buf_printf(&g->refused, "a call from %s to %s is refused by ", addr_format_ip(&p->from, from),
               addr_format(&p->to, to));
    if (ruleset_find_refusal(g->rules, path, p, &g->refused))
        g->refused_until_ms = now_ms() + REPORT_MS;
}

static bool refuses_packet(struct firewall_gate *g, enum ruleset_path path,
                           const struct rule_packet *p, const struct rule_packet *passed)
{
    enum ruleset_verdict verdict;
    struct buf why;

    buf_init(&why, ERR_TEXT_MAX);
    verdict = ruleset_judge(g->rules, path, p, passed, &why);
    if (verdict == RULESET_UNDECIDED) {
        buf_clear(&g->undecided);
        buf_add(&g->undecided, buf_str(&why));
        g->undecided_until_ms = now_ms() + REPORT_MS;
    }
    if (verdict == RULESET_REFUSES)
        note_refusal(g, path, p);
    buf_done(&why);
    return verdict != RULESET_ADMITS;
}

static bool refuses_program(struct firewall_gate *g, const struct gate_call *c)
{
    struct rule_packet p = firewall_packet_of_program(&c->endpoint, c->user);
    struct rule_packet passed = firewall_packet_of_program(&c->called, c->user);

    return refuses_packet(g, RULESET_OUTPUT, &p, &passed) ||
           refuses_packet(g, RULESET_POSTROUTING, &p, &passed);
}

static bool refuses_bridged(struct firewall_gate *g, const struct gate_call *c)
{
    struct rule_packet p = firewall_packet_arriving(&c->from, &c->called);

    for (size_t i = 0; i < g->filtered.count; i++) {
        if (strcmp(g->filtered.names[i], p.in.name) == 0)
            return refuses_packet(g, RULESET_INPUT, &p, NULL);
    }
    return false;
}

/* Docker leaves calls from its own bridges to its proxy, which is a program of the host. */
static bool is_forwarded(const struct firewall_gate *g, const struct gate_call *c)
{
    struct rule_packet p = firewall_packet_arriving(&c->from, &c->called);

    return ruleset_judge(g->rules, RULESET_PREROUTING_NAT, &p, NULL, NULL) != RULESET_ADMITS;
}

/* The runtime's own rules close a port that is not published, so only DOCKER-USER and bans apply
 * to a labelled container. With nftables, the kernel judges a call to a published port. */
static bool refuses_inbound(struct firewall_gate *g, const struct gate_call *c)
{
    const struct gate_port *port = firewall_find_port(g->ports, g->port_count, &c->called);
    struct rule_packet p;

    if (local_address_exists(&c->from))
        return false;
    if (!port || (!port->is_labelled && g->uses_iptables && !is_forwarded(g, c)))
        return refuses_bridged(g, c);
    p = firewall_packet_to_port(&c->from, &c->called, port);
    if (!port->is_labelled)
        return g->uses_iptables && refuses_packet(g, RULESET_FORWARD, &p, NULL);
    return refuses_packet(g, RULESET_DOCKER_USER, &p, NULL) ||
           refuses_packet(g, RULESET_BANS, &p, NULL);
}

static bool refuses_container(struct firewall_gate *g, const struct gate_call *c)
{
    const struct gate_port *port = firewall_find_port(g->ports, g->port_count, &c->endpoint);
    struct addr from = firewall_caller_in_family(&c->from, c->endpoint.family);
    struct rule_packet p = firewall_packet_arriving(&from, &c->endpoint);
    struct rule_packet passed = firewall_packet_arriving(&c->from, &c->called);
    const struct addr *neighbour = &g->neighbours[c->called.family == 6];

    if (!(p.is_to_host && port) && refuses_packet(g, RULESET_PREROUTING, &p, &passed))
        return true;
    if (p.is_to_host && !port)
        return refuses_packet(g, RULESET_INPUT, &p, NULL);
    passed = firewall_packet_in_place(&c->from, &c->called,
                                      neighbour->family ? *neighbour : c->called, g->uses_iptables);
    if (p.is_to_host) {
        p = firewall_packet_to_port(&from, &c->endpoint, port);
        return refuses_packet(g, RULESET_DOCKER_USER, &p, &passed);
    }
    p = firewall_packet_forwarded(&from, &c->endpoint);
    return refuses_packet(g, RULESET_FORWARD, &p, &passed) ||
           refuses_packet(g, RULESET_POSTROUTING, &p, &p);
}

/* If the verdict is not known, the kernel gives it for a new connection. Chains before routing
 * seldom exempt established connections, and firewalld's have a rule that is never computed. */
static bool refuses_kept(const struct firewall_gate *g, const struct gate_call *c)
{
    const struct gate_port *port = firewall_find_port(g->ports, g->port_count, &c->called);
    struct rule_packet p = firewall_packet_arriving(&c->from, &c->called);

    if (ruleset_judge(g->rules, RULESET_PREROUTING, &p, NULL, NULL) == RULESET_REFUSES)
        return true;
    if (!port || port->is_labelled || g->uses_iptables)
        return ruleset_judge(g->rules, RULESET_INPUT, &p, NULL, NULL) != RULESET_ADMITS;
    p = firewall_packet_copied(&c->from, &c->called);
    if (ruleset_judge(g->rules, RULESET_INPUT, &p, NULL, NULL) != RULESET_ADMITS)
        return true;
    p = firewall_packet_to_port(&c->from, &c->called, port);
    return ruleset_judge(g->rules, RULESET_FORWARD, &p, NULL, NULL) != RULESET_ADMITS;
}

static bool refuses(struct firewall_gate *g, const struct gate_call *c)
{
    switch (c->kind) {
    case GATE_FROM_HOST:
        return refuses_program(g, c);
    case GATE_FROM_CONTAINER:
        return refuses_container(g, c);
    case GATE_INBOUND:
        return refuses_inbound(g, c);
    case GATE_KEPT:
        return refuses_kept(g, c);
    }
    return true;
}

static void note_change(struct firewall_gate *g)
{
    g->changed_ms = now_ms();
    g->undecided_until_ms = g->refused_until_ms = 0;
}

/* A runtime admits a new network just before its first container calls, and outdated rules may name
 * sets that are gone. */
static void renew_rules(struct firewall_gate *g)
{
    int64_t generation = g->cost_ms <= RENEW_MS ? nft_dump_generation() : g->generation;
    struct err ignored; /* the control thread reports it */
    struct ruleset *rules;

    if (generation == g->generation)
        return;
    g->generation = generation;
    rules = ruleset_read(&ignored);
    if (!rules)
        return;
    ruleset_free(g->rules);
    g->rules = rules;
    note_change(g);
}

static enum gate_answer judge(void *arg, const struct gate_call *c)
{
    struct question q = {c->kind, c->user, c->called.port, c->endpoint.port, {0}, {0}, {0}};
    struct firewall_gate *g = arg;
    int64_t at_ms = now_ms();
    struct answer *a;
    bool admits, is_recent;

    memcpy(q.from, c->from.ip, sizeof(q.from));
    memcpy(q.called, c->called.ip, sizeof(q.called));
    memcpy(q.endpoint, c->endpoint.ip, sizeof(q.endpoint));
    (void)pthread_mutex_lock(&g->lock);
    if (!g->answers)
        g->answers = mem_zalloc(ANSWERS * sizeof(*g->answers));
    a = &g->answers[str_hash((struct str){(const char *)&q, sizeof(q)}) % ANSWERS];
    if (a->until_ms <= at_ms || memcmp(&a->question, &q, sizeof(q)) != 0) {
        renew_rules(g);
        admits = !refuses(g, c);
        *a = (struct answer){q, at_ms + (admits ? ANSWER_MS : REFUSAL_MS), admits};
    }
    admits = a->admits;
    is_recent = at_ms < g->changed_ms + GATE_GRACE_MS;
    (void)pthread_mutex_unlock(&g->lock);
    if (admits)
        return GATE_ADMITS;
    return is_recent ? GATE_REFUSES_FOR_NOW : GATE_REFUSES;
}

/* ---- the rules ---- */

/* Ends a change that began by taking the lock. */
static void publish(struct firewall_gate *g)
{
    const unsigned arriving = BIT(RULESET_PREROUTING) | BIT(RULESET_INPUT) | BIT(RULESET_FORWARD);
    unsigned kinds = 0, inbound = g->filtered.count > 0 ? BIT(RULESET_INPUT) : 0;

    mem_free(g->answers);
    g->answers = NULL;
    for (size_t i = 0; i < g->port_count; i++) {
        if (g->ports[i].is_labelled)
            inbound |= BIT(RULESET_DOCKER_USER) | BIT(RULESET_BANS);
        else if (g->uses_iptables)
            inbound |= BIT(RULESET_FORWARD);
    }
    kinds |=
        g->refusing & (BIT(RULESET_OUTPUT) | BIT(RULESET_POSTROUTING)) ? BIT(GATE_FROM_HOST) : 0;
    kinds |= g->refusing & ~(unsigned)BIT(RULESET_OUTPUT) ? BIT(GATE_FROM_CONTAINER) : 0;
    kinds |= g->refusing & inbound ? BIT(GATE_INBOUND) : 0;
    kinds |= g->refusing & arriving ? BIT(GATE_KEPT) : 0;
    (void)pthread_mutex_unlock(&g->lock);
    atomic_store(&proxy_gate(g->agent->proxy)->kinds, kinds);
}

static void read_rules(void *data)
{
    struct reading *r = data;
    int64_t began_ms = read_clock_ms(CLOCK_THREAD_CPUTIME_ID), generation = nft_dump_generation();
    struct err ignored; /* capture reports that */

    if (r->uses_iptables && bridges_find_filtered(&r->filtered, &ignored))
        r->filtered.count = 0;
    r->has_legacy = legacy_is_used();
    r->is_unchanged = generation >= 0 && generation == r->generation;
    r->generation = generation;
    r->rules = r->is_unchanged ? NULL : ruleset_read(&r->err);
    for (enum ruleset_path path = 0; r->rules && path <= RULESET_DOCKER_USER; path++)
        r->refusing |= ruleset_may_refuse(r->rules, path) ? BIT(path) : 0;
    if (r->rules) {
        r->tests_user = ruleset_tests_user(r->rules);
        r->tests_ipset = false;
    }
    for (enum ruleset_path path = 0; r->rules && path <= RULESET_FORWARD; path++)
        r->tests_ipset |= ruleset_tests_ipset(r->rules, path);
    if (r->tests_ipset)
        r->ipsets = kernel_ipset_digest();
    if (r->tests_user)
        r->users = account_local_uids();
    r->cost_ms = read_clock_ms(CLOCK_THREAD_CPUTIME_ID) - began_ms;
}

static void free_reading(void *data)
{
    struct reading *r = data;

    ruleset_free(r->rules);
    mem_free(r->users.items);
    mem_free(r);
}

static struct reading *new_reading(struct firewall_gate *g)
{
    struct reading *r = MEM_NEW(struct reading);

    r->generation = g->unread ? -1 : g->read_generation;
    r->uses_iptables = g->uses_iptables;
    r->tests_user = g->users.count > 0;
    r->tests_ipset = g->tests_ipset;
    timer_in(&g->timer, PERIOD_MS);
    return r;
}

static void take_reading(struct firewall_gate *g, struct reading *r)
{
    (void)pthread_mutex_lock(&g->lock);
    g->filtered = r->filtered;
    if (r->rules) {
        struct ruleset *former = g->rules;

        if (r->generation != g->generation)
            note_change(g);
        g->generation = g->read_generation = r->generation;
        g->cost_ms = r->cost_ms;
        g->refusing = r->refusing;
        g->rules = r->rules;
        r->rules = former;
    }
    publish(g);
}

static void take_users(struct firewall_gate *g, struct reading *r)
{
    struct account_ids former = g->users;

    if (str_eq((struct str){(const char *)former.items, former.count * sizeof(*former.items)},
               (struct str){(const char *)r->users.items, r->users.count * sizeof(*former.items)}))
        return;
    g->users = r->users;
    r->users = former;
    agent_notify(g->agent, AGENT_CAPTURE_CHANGED);
}

static void on_read(void *owner, void *data, const struct err *failure)
{
    struct firewall_gate *g = owner;
    struct reading *r = data;

    g->job = NULL;
    g->next_read_ms = loop_now_ms(g->agent->loop) + PAUSE_MS + (failure ? 0 : 10 * r->cost_ms);
    if (!failure && r->has_legacy)
        timer_set(&g->timer, g->next_read_ms);
    if (!failure && !r->rules && r->generation < 0 && r->err.code != ERR_LIMIT)
        return; /* the kernel has no nftables */
    if (failure || (!r->rules && !r->is_unchanged)) {
        problem_raise(&g->unread, PROBLEM_FIREWALL_BYPASSED,
                      "calls by name are not judged by the current firewall: %s; restrict them "
                      "with an AuthorizationPolicy, and set firewall_checks = off in agent.ini",
                      failure ? failure->text : r->err.text);
        return;
    }
    problem_clear(&g->unread);
    take_reading(g, r);
    take_users(g, r);
    if (!r->is_unchanged || r->ipsets != g->ipsets || now_ms() >= g->next_review_ms) {
        g->next_review_ms = now_ms() + REVIEW_MS;
        atomic_fetch_add(&proxy_gate(g->agent->proxy)->changes, 1);
    }
    g->tests_ipset = r->tests_ipset;
    g->ipsets = r->ipsets;
    if (!r->is_unchanged && r->has_legacy)
        agent_notify(g->agent, AGENT_FIREWALL_CHANGED);
}

static void run(struct task *t, unsigned notes)
{
    struct firewall_gate *g = CONTAINER(t, struct firewall_gate, task);
    int64_t at_ms = MAX(loop_now_ms(g->agent->loop) + SETTLE_MS, g->next_read_ms);
    char room[256];

    while ((notes & NOTE_CHANGE) &&
           (recv(g->changes.fd, room, sizeof(room), MSG_DONTWAIT) > 0 || errno == ENOBUFS))
        errno = 0;
    if (notes & NOTE_CHANGE) {
        (void)pthread_mutex_lock(&g->lock);
        publish(g); /* the workers forget their answers */
    }
    if ((notes & NOTE_TIMER) && !g->job)
        g->job = offload_start(
            g->agent->loop,
            &(struct offload_job){STR("the firewall"), new_reading(g), read_rules, free_reading},
            READ_MS, on_read, g);
    else if (!g->timer.at_ms || at_ms < g->timer.at_ms)
        timer_set(&g->timer, at_ms);
}

/* ---- interface ---- */

void firewall_gate_set_ports(struct firewall_gate *g, const struct capture_plan *plan,
                             const struct gate_port *ports, size_t count)
{
    if (!g)
        return;
    (void)pthread_mutex_lock(&g->lock);
    memcpy(g->neighbours, plan->neighbours, sizeof(g->neighbours));
    g->port_count = MIN(count, COUNT(g->ports));
    memcpy(g->ports, ports, g->port_count * sizeof(*ports));
    publish(g);
}

size_t firewall_gate_add_users(const struct firewall_gate *g, uint32_t *users, size_t count)
{
    struct account_ids all = {users, count};

    for (size_t i = 0; g && i < MIN(g->users.count, (size_t)FIREWALL_GATE_USERS_MAX); i++) {
        uint32_t user = g->users.items[i];

        if (user < CAPTURE_CALLER_OTHER - 1 && !account_ids_has(&all, user))
            users[all.count++] = user;
    }
    return all.count;
}

void firewall_gate_problems(struct firewall_gate *g, struct problems *out)
{
    if (!g)
        return;
    (void)pthread_mutex_lock(&g->lock);
    if (now_ms() < g->undecided_until_ms)
        problems_add(out, PROBLEM_FIREWALL_UNDECIDED,
                     "calls were refused because %.*s; " FIREWALL_UNDECIDED_REMEDY,
                     STR_ARG(buf_str(&g->undecided)));
    if (now_ms() < g->refused_until_ms)
        problems_note(out, "the host's firewall applies to calls through the mesh, and %.*s",
                      STR_ARG(buf_str(&g->refused)));
    (void)pthread_mutex_unlock(&g->lock);
}

struct firewall_gate *firewall_gate_new(struct agent_state *a)
{
    struct firewall_gate *g;
    struct reading *first;
    int events;

    if (!a->settings.firewall_checks)
        return NULL;
    g = MEM_NEW(struct firewall_gate);
    g->agent = a;
    g->read_generation = -1;
    buf_init(&g->undecided, ERR_TEXT_MAX);
    buf_init(&g->refused, ERR_TEXT_MAX);
    g->uses_iptables = capture_mode(a->capture) == CAPTURE_IPTABLES;
    (void)pthread_mutex_init(&g->lock, NULL);
    proxy_gate(a->proxy)->judge = judge;
    proxy_gate(a->proxy)->arg = g;
    task_init(&g->task, a->loop, run);
    timer_init(&g->timer, &g->task, NOTE_TIMER);
    events = nft_socket_subscribe(NFNLGRP_NFTABLES);
    watch_init(&g->changes, &g->task, events, NOTE_CHANGE, 0);
    if (events >= 0)
        watch_want(&g->changes, true, false);
    first = new_reading(g); /* before the first call */
    read_rules(first);
    on_read(g, first, NULL);
    free_reading(first);
    return g;
}

void firewall_gate_free(struct firewall_gate *g)
{
    if (!g)
        return;
    offload_cancel(g->job);
    watch_close(&g->changes);
    timer_stop(&g->timer);
    task_forget(&g->task);
    problem_clear(&g->unread);
    ruleset_free(g->rules);
    (void)pthread_mutex_destroy(&g->lock);
    buf_done(&g->undecided);
    buf_done(&g->refused);
    mem_free(g->answers);
    mem_free(g->users.items);
    mem_free(g);
}
