#include "cmd/agent/host/firewall_gate.h"

#include <errno.h>
#include <linux/netfilter/nfnetlink.h>
#include <net/if.h>
#include <pthread.h>
#include <string.h>
#include <time.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/capture/legacy_dump.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/capture/ruleset.h"
#include "cmd/agent/host/firewall_report.h"
#include "cmd/agent/host/route_lookup.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"
#include "proxy/proxy.h"
#include "proxy/worker/gate.h"

#define SETTLE_MS    100    /* after a change: others usually follow */
#define PAUSE_MS     1000   /* between two readings, at least */
#define PAUSE_FACTOR 20     /* and so many times as long as a reading takes */
#define PERIOD_MS    60000  /* elements of sets expire without an event */
#define RENEW_MS     20     /* a reading that takes longer is not done on a worker */
#define REPORT_MS    600000 /* after a call that was not decided */
#define READ_MS      30000
#define ANSWERS      1024u
#define ANSWER_MS    2000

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
    unsigned paths;
    int64_t generation;
    struct ruleset *rules;
    struct bridges filtered;
    bool uses_iptables, has_legacy;
    int64_t took_ms;
    struct err err;
};

struct firewall_gate {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct watch changes;
    struct offload *job;
    int64_t next_read_ms; /* the earliest */
    struct problem *unread;
    bool uses_iptables, has_containers;
    unsigned refusing; /* the paths on which a rule may refuse */

    pthread_mutex_t lock; /* for the following */
    int64_t generation, took_ms;
    struct ruleset *rules;
    struct bridges filtered;
    struct buf undecided; /* why the last such call was */
    int64_t undecided_until_ms;
    struct gate_port ports[LIMIT_SERVICES_PER_HOST];
    size_t port_count;
    struct answer *answers;
};

/* ---- on a worker ---- */

static struct rule_interface interface_towards(const struct addr *to)
{
    struct rule_interface i = {.index = route_lookup(to, false).link};

    if (!i.index || !if_indextoname(i.index, i.name))
        return (struct rule_interface){0};
    return i;
}

static int64_t now_ms(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_MONOTONIC_COARSE, &now); /* Linux always has that clock */
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static bool refuses_packet(struct firewall_gate *g, enum ruleset_path path, struct rule_packet *p,
                           const struct rule_packet *passed)
{
    enum ruleset_verdict verdict;
    struct buf why;

    buf_init(&why, ERR_TEXT_MAX);
    p->in_ipset = ipset_test;
    verdict = ruleset_judge(g->rules, path, p, passed, &why);
    if (verdict == RULESET_UNDECIDED) {
        buf_clear(&g->undecided);
        buf_add(&g->undecided, buf_str(&why));
        g->undecided_until_ms = now_ms() + REPORT_MS;
    }
    buf_done(&why);
    return verdict != RULESET_ADMITS;
}

static bool refuses_forwarding(struct firewall_gate *g, enum ruleset_path path,
                               const struct addr *from, const struct addr *called,
                               const struct addr *to)
{
    struct rule_packet p = {.to = *to,
                            .in = interface_towards(from),
                            .out = interface_towards(to),
                            .user = RULE_NO_USER};

    if (from->family == to->family)
        p.from = *from;
    if (called)
        p.called = *called;
    return refuses_packet(g, path, &p, NULL);
}

static struct rule_packet packet_of_program(const struct addr *to, uint32_t user)
{
    struct rule_packet p = {.to = *to,
                            .out = interface_towards(to),
                            .user = user,
                            .is_to_host = local_address_exists(to),
                            .in_ipset = ipset_test};

    (void)!local_address_towards(to, &p.from); /* else it is not known */
    return p;
}

static bool refuses_program(struct firewall_gate *g, const struct gate_call *c)
{
    struct rule_packet p = packet_of_program(&c->endpoint, c->user);
    struct rule_packet passed = packet_of_program(&c->called, c->user);

    return refuses_packet(g, RULESET_OUTPUT, &p, &passed);
}

static bool refuses_input(struct firewall_gate *g, const struct addr *from, const struct addr *to)
{
    struct rule_packet p = {
        .to = *to, .in = interface_towards(from), .user = RULE_NO_USER, .is_to_host = true};

    if (from->family == to->family)
        p.from = *from;
    return refuses_packet(g, RULESET_INPUT, &p, NULL);
}

static bool refuses_bridged(struct firewall_gate *g, const struct gate_call *c)
{
    struct rule_interface in = interface_towards(&c->from);

    for (size_t i = 0; i < g->filtered.count; i++) {
        if (strcmp(g->filtered.names[i], in.name) == 0)
            return refuses_input(g, &c->from, &c->called);
    }
    return false;
}

static const struct gate_port *find_port(const struct firewall_gate *g, const struct addr *at)
{
    for (const struct gate_port *p = g->ports; p < g->ports + g->port_count; p++) {
        if (p->port == at->port && p->container.family == at->family)
            return p;
    }
    return NULL;
}

static bool refuses_port(struct firewall_gate *g, enum ruleset_path path, const struct addr *from,
                         struct addr called, const struct gate_port *p)
{
    called.port = p->published ? p->published : p->container.port;
    return refuses_forwarding(g, path, from, &called, &p->container);
}

/* The runtime's own rules close a port that is not published, so only the administrator's apply to
 * a labelled container. With nftables, the kernel forwards a call to a published port. */
static bool refuses_inbound(struct firewall_gate *g, const struct gate_call *c)
{
    const struct gate_port *p = find_port(g, &c->called);

    if (local_address_exists(&c->from))
        return false;
    if (!p)
        return refuses_bridged(g, c);
    if (p->is_labelled)
        return refuses_port(g, RULESET_DOCKER_USER, &c->from, c->called, p);
    return g->uses_iptables && refuses_port(g, RULESET_FORWARD, &c->from, c->called, p);
}

static bool refuses_container(struct firewall_gate *g, const struct gate_call *c)
{
    const struct gate_port *p = find_port(g, &c->endpoint);

    if (!local_address_exists(&c->endpoint))
        return refuses_forwarding(g, RULESET_FORWARD, &c->from, NULL, &c->endpoint);
    return p ? refuses_port(g, RULESET_DOCKER_USER, &c->from, c->endpoint, p)
             : refuses_input(g, &c->from, &c->endpoint);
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
    }
    return true;
}

/* A runtime admits a new network just before its first container calls, so a refusal must not come
 * from outdated rules. Returns true if there are newer ones. */
static bool renew_rules(struct firewall_gate *g)
{
    int64_t generation = g->took_ms <= RENEW_MS ? nft_dump_generation() : g->generation;
    struct err ignored; /* the control thread reports it */
    struct ruleset *rules;

    if (generation == g->generation)
        return false;
    g->generation = generation;
    rules = ruleset_read(~0u, &ignored);
    if (!rules)
        return false;
    ruleset_free(g->rules);
    g->rules = rules;
    g->undecided_until_ms = 0;
    return true;
}

static bool admits(void *arg, const struct gate_call *c)
{
    struct question q = {c->kind, c->user, c->called.port, c->endpoint.port, {0}, {0}, {0}};
    struct firewall_gate *g = arg;
    int64_t at_ms = now_ms();
    struct answer *a;
    bool result;

    memcpy(q.from, c->from.ip, sizeof(q.from));
    memcpy(q.called, c->called.ip, sizeof(q.called));
    memcpy(q.endpoint, c->endpoint.ip, sizeof(q.endpoint));
    (void)pthread_mutex_lock(&g->lock);
    if (!g->answers)
        g->answers = mem_zalloc(ANSWERS * sizeof(*g->answers));
    a = &g->answers[str_hash((struct str){(const char *)&q, sizeof(q)}) % ANSWERS];
    if (a->until_ms <= at_ms || memcmp(&a->question, &q, sizeof(q)) != 0)
        *a = (struct answer){q, at_ms + ANSWER_MS,
                             !refuses(g, c) || (renew_rules(g) && !refuses(g, c))};
    result = a->admits;
    (void)pthread_mutex_unlock(&g->lock);
    return result;
}

/* ---- the rules ---- */

/* Ends a change that began by taking the lock. */
static void publish(struct firewall_gate *g)
{
    unsigned kinds = 0, inbound = g->filtered.count > 0 ? BIT(RULESET_INPUT) : 0;

    mem_free(g->answers);
    g->answers = NULL;
    for (size_t i = 0; i < g->port_count; i++) {
        if (g->ports[i].is_labelled || g->uses_iptables)
            inbound |= BIT(g->ports[i].is_labelled ? RULESET_DOCKER_USER : RULESET_FORWARD);
    }
    kinds |= g->refusing & BIT(RULESET_OUTPUT) ? BIT(GATE_FROM_HOST) : 0;
    kinds |= g->refusing & ~(unsigned)BIT(RULESET_OUTPUT) ? BIT(GATE_FROM_CONTAINER) : 0;
    kinds |= g->refusing & inbound ? BIT(GATE_INBOUND) : 0;
    (void)pthread_mutex_unlock(&g->lock);
    atomic_store(&proxy_gate(g->agent->proxy)->kinds, kinds);
}

static void read_rules(void *data)
{
    struct reading *r = data;
    struct err ignored; /* capture reports that */
    int64_t began_ms = now_ms();

    if (r->uses_iptables && bridges_find_filtered(&r->filtered, &ignored) == 0 &&
        r->filtered.count > 0)
        r->paths |= BIT(RULESET_INPUT);
    r->generation = nft_dump_generation();
    r->rules = ruleset_read(r->paths, &r->err);
    for (enum ruleset_path path = 0; r->rules && path <= RULESET_DOCKER_USER; path++) {
        if ((r->paths & BIT(path)) && !ruleset_may_refuse(r->rules, path))
            r->paths &= ~(unsigned)BIT(path);
    }
    r->has_legacy = legacy_is_used();
    r->took_ms = now_ms() - began_ms;
}

static void free_reading(void *data)
{
    struct reading *r = data;

    ruleset_free(r->rules);
    mem_free(r);
}

static struct reading *new_reading(struct firewall_gate *g)
{
    struct reading *r = MEM_NEW(struct reading);

    r->paths = BIT(RULESET_OUTPUT) | BIT(RULESET_FORWARD) | BIT(RULESET_DOCKER_USER) |
               (g->has_containers ? BIT(RULESET_INPUT) : 0);
    r->uses_iptables = g->uses_iptables;
    timer_in(&g->timer, PERIOD_MS);
    return r;
}

static void on_read(void *owner, void *data, const struct err *failure)
{
    struct firewall_gate *g = owner;
    struct reading *r = data;
    struct ruleset *former;

    g->job = NULL;
    g->next_read_ms = loop_now_ms(g->agent->loop) +
                      (failure ? PAUSE_MS : MAX(PAUSE_MS, PAUSE_FACTOR * r->took_ms));
    if (!failure && r->has_legacy) /* it has no events */
        timer_set(&g->timer, g->next_read_ms);
    if (!failure && !r->rules && r->generation < 0 && r->err.code != ERR_LIMIT)
        return; /* the kernel has no nftables */
    if (failure || !r->rules) {
        problem_raise(&g->unread, "firewall-bypassed",
                      "calls by name are not judged by the current firewall: %s; restrict them "
                      "with an AuthorizationPolicy, and set firewall_checks = off in agent.ini",
                      failure ? failure->text : r->err.text);
        return;
    }
    problem_clear(&g->unread);
    (void)pthread_mutex_lock(&g->lock);
    former = g->rules;
    if (r->generation != g->generation)
        g->undecided_until_ms = 0;
    g->generation = r->generation;
    g->took_ms = r->took_ms;
    g->rules = r->rules;
    g->filtered = r->filtered;
    g->refusing = r->paths;
    publish(g);
    r->rules = former;
}

static void run(struct task *t, unsigned notes)
{
    struct firewall_gate *g = CONTAINER(t, struct firewall_gate, task);
    int64_t at_ms = MAX(loop_now_ms(g->agent->loop) + SETTLE_MS, g->next_read_ms);
    char room[256];

    while ((notes & NOTE_CHANGE) &&
           (recv(g->changes.fd, room, sizeof(room), MSG_DONTWAIT) > 0 || errno == ENOBUFS))
        errno = 0;
    if ((notes & NOTE_TIMER) && !g->job)
        g->job = offload_start(
            g->agent->loop,
            &(struct offload_job){STR("the firewall"), new_reading(g), read_rules, free_reading},
            READ_MS, on_read, g);
    else if (!g->timer.at_ms || at_ms < g->timer.at_ms)
        timer_set(&g->timer, at_ms);
}

/* ---- interface ---- */

void firewall_gate_set_ports(struct firewall_gate *g, bool has_containers,
                             const struct gate_port *ports, size_t count)
{
    if (!g)
        return;
    if (has_containers && !g->has_containers)
        task_wake(&g->task, NOTE_TIMER);
    g->has_containers = has_containers;
    (void)pthread_mutex_lock(&g->lock);
    g->port_count = MIN(count, COUNT(g->ports));
    memcpy(g->ports, ports, g->port_count * sizeof(*ports));
    publish(g);
}

void firewall_gate_problems(struct firewall_gate *g, struct problems *out)
{
    if (!g)
        return;
    (void)pthread_mutex_lock(&g->lock);
    if (now_ms() < g->undecided_until_ms)
        problems_add(out, "firewall-undecided",
                     "calls were refused because %.*s; " FIREWALL_UNDECIDED_REMEDY,
                     STR_ARG(buf_str(&g->undecided)));
    (void)pthread_mutex_unlock(&g->lock);
}

struct firewall_gate *firewall_gate_new(struct agent_state *a, bool has_containers)
{
    struct firewall_gate *g;
    struct reading *first;
    int events;

    if (!a->settings.firewall_checks)
        return NULL;
    g = MEM_NEW(struct firewall_gate);
    g->agent = a;
    g->has_containers = has_containers;
    buf_init(&g->undecided, ERR_TEXT_MAX);
    g->uses_iptables = strcmp(capture_backend(a->capture), "iptables") == 0;
    (void)pthread_mutex_init(&g->lock, NULL);
    proxy_gate(a->proxy)->admits = admits;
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
    mem_free(g->answers);
    mem_free(g);
}
