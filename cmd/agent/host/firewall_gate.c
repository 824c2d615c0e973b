#include "cmd/agent/host/firewall_gate.h"

#include <errno.h>
#include <linux/netfilter/nfnetlink.h>
#include <net/if.h>
#include <pthread.h>
#include <string.h>
#include <time.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/capture/ruleset.h"
#include "cmd/agent/host/route_lookup.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"
#include "proxy/proxy.h"
#include "proxy/worker/gate.h"

#define SETTLE_MS 100   /* after a change: others usually follow */
#define PAUSE_MS  1000  /* between two readings */
#define PERIOD_MS 60000 /* elements of sets expire without an event */
#define READ_MS   30000
#define ANSWERS   1024u
#define ANSWER_S  2

enum { NOTE_CHANGE = 1, NOTE_TIMER = 2 };

struct question {
    uint32_t kind, user;
    uint16_t called_port, port;
    uint8_t from[16], called[16], endpoint[16];
};

struct answer {
    struct question question;
    time_t until_s;
    bool admits;
};

struct reading {
    unsigned paths;
    int64_t generation;
    struct ruleset *rules;
    struct bridges filtered;
    struct err err;
};

struct firewall_gate {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct watch changes;
    struct offload *job;
    int64_t read_at_ms;
    struct problem *unread;
    bool uses_iptables;
    unsigned refusing; /* the paths on which a rule may refuse */

    pthread_mutex_t lock; /* for the following */
    int64_t generation;
    struct ruleset *rules;
    struct bridges filtered;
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

static bool refuses_forwarding(const struct firewall_gate *g, enum ruleset_path path,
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
    return ruleset_refuses(g->rules, path, &p);
}

static bool refuses_program(const struct firewall_gate *g, const struct gate_call *c)
{
    struct rule_packet p = {.to = c->endpoint,
                            .out = interface_towards(&c->endpoint),
                            .user = c->user,
                            .is_to_host = local_address_exists(&c->endpoint)};

    (void)!local_address_towards(&c->endpoint, &p.from); /* else it is not known */
    return ruleset_refuses(g->rules, RULESET_OUTPUT, &p);
}

static bool refuses_bridged(const struct firewall_gate *g, const struct gate_call *c)
{
    struct rule_packet p = {.from = c->from,
                            .to = c->called,
                            .in = interface_towards(&c->from),
                            .user = RULE_NO_USER,
                            .is_to_host = true};

    for (size_t i = 0; i < g->filtered.count; i++) {
        if (strcmp(g->filtered.names[i], p.in.name) == 0)
            return ruleset_refuses(g->rules, RULESET_INPUT, &p);
    }
    return false;
}

/* The runtime's own rules close a port that is not published, so only the administrator's apply to
 * a labelled container. */
static bool refuses_inbound(const struct firewall_gate *g, const struct gate_call *c)
{
    if (local_address_exists(&c->from))
        return false;
    for (const struct gate_port *p = g->ports; p < g->ports + g->port_count; p++) {
        struct addr called = c->called;

        if (p->port != c->called.port || p->container.family != called.family)
            continue;
        called.port = p->published ? p->published : p->container.port;
        return refuses_forwarding(g, p->is_labelled ? RULESET_DOCKER_USER : RULESET_FORWARD,
                                  &c->from, &called, &p->container);
    }
    return refuses_bridged(g, c);
}

static bool refuses(const struct firewall_gate *g, const struct gate_call *c)
{
    const struct addr *to = &c->endpoint;

    switch (c->kind) {
    case GATE_FROM_HOST:
        return refuses_program(g, c);
    case GATE_FROM_CONTAINER:
        return !local_address_exists(to) &&
               refuses_forwarding(g, RULESET_FORWARD, &c->from, NULL, to);
    case GATE_INBOUND:
        return refuses_inbound(g, c);
    }
    return true;
}

/* A runtime admits a new network just before its first container calls, so a refusal must not come
 * from outdated rules. Returns true if there are newer ones. */
static bool renew_rules(struct firewall_gate *g)
{
    int64_t generation = nft_dump_generation();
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
    return true;
}

static bool admits(void *arg, const struct gate_call *c)
{
    struct question q = {c->kind, c->user, c->called.port, c->endpoint.port, {0}, {0}, {0}};
    struct firewall_gate *g = arg;
    struct timespec now;
    struct answer *a;
    bool result;

    memcpy(q.from, c->from.ip, sizeof(q.from));
    memcpy(q.called, c->called.ip, sizeof(q.called));
    memcpy(q.endpoint, c->endpoint.ip, sizeof(q.endpoint));
    (void)clock_gettime(CLOCK_MONOTONIC_COARSE, &now); /* Linux always has that clock */
    (void)pthread_mutex_lock(&g->lock);
    if (!g->answers)
        g->answers = mem_zalloc(ANSWERS * sizeof(*g->answers));
    a = &g->answers[str_hash((struct str){(const char *)&q, sizeof(q)}) % ANSWERS];
    if (a->until_s <= now.tv_sec || memcmp(&a->question, &q, sizeof(q)) != 0)
        *a = (struct answer){q, now.tv_sec + ANSWER_S,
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
    for (size_t i = 0; i < g->port_count; i++)
        inbound |= BIT(g->ports[i].is_labelled ? RULESET_DOCKER_USER : RULESET_FORWARD);
    kinds |= g->refusing & BIT(RULESET_OUTPUT) ? BIT(GATE_FROM_HOST) : 0;
    kinds |= g->refusing & BIT(RULESET_FORWARD) ? BIT(GATE_FROM_CONTAINER) : 0;
    kinds |= g->refusing & inbound ? BIT(GATE_INBOUND) : 0;
    (void)pthread_mutex_unlock(&g->lock);
    atomic_store(&proxy_gate(g->agent->proxy)->kinds, kinds);
}

static void read_rules(void *data)
{
    struct reading *r = data;
    struct err ignored; /* capture reports that */

    if ((r->paths & BIT(RULESET_INPUT)) &&
        (bridges_find_filtered(&r->filtered, &ignored) || r->filtered.count == 0))
        r->paths &= ~(unsigned)BIT(RULESET_INPUT);
    r->generation = nft_dump_generation();
    r->rules = ruleset_read(r->paths, &r->err);
    for (enum ruleset_path path = 0; r->rules && path <= RULESET_DOCKER_USER; path++) {
        if ((r->paths & BIT(path)) && !ruleset_refuses(r->rules, path, NULL))
            r->paths &= ~(unsigned)BIT(path);
    }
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
               (g->uses_iptables ? BIT(RULESET_INPUT) : 0);
    g->read_at_ms = loop_now_ms(g->agent->loop);
    timer_in(&g->timer, PERIOD_MS);
    return r;
}

static void on_read(void *owner, void *data, const struct err *failure)
{
    struct firewall_gate *g = owner;
    struct reading *r = data;
    struct ruleset *former;

    g->job = NULL;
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
    g->generation = r->generation;
    g->rules = r->rules;
    g->filtered = r->filtered;
    g->refusing = r->paths;
    publish(g);
    r->rules = former;
}

static void run(struct task *t, unsigned notes)
{
    struct firewall_gate *g = CONTAINER(t, struct firewall_gate, task);
    int64_t at_ms = MAX(loop_now_ms(g->agent->loop) + SETTLE_MS, g->read_at_ms + PAUSE_MS);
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

void firewall_gate_set_ports(struct firewall_gate *g, const struct gate_port *ports, size_t count)
{
    if (!g)
        return;
    (void)pthread_mutex_lock(&g->lock);
    g->port_count = MIN(count, COUNT(g->ports));
    memcpy(g->ports, ports, g->port_count * sizeof(*ports));
    publish(g);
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
    mem_free(g->answers);
    mem_free(g);
}
