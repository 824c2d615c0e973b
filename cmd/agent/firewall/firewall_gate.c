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
#include "cmd/agent/firewall/gate_decision.h"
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

/* Remembers the refusal for `weft status`: the kernel's counters and log do not show it. */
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

/* A call that is being judged. Its packets take netlink requests, so each is made when needed. */
struct trial {
    struct firewall_gate *gate;
    const struct gate_call *call;
    const struct gate_port *port; /* NULL: it leads to no container */
    struct addr from;             /* of a container, in the family of the endpoint */
    struct rule_packet packets[GATE_PACKETS];
    bool is_made[GATE_PACKETS];
};

static struct rule_packet make_packet(const struct trial *t, enum gate_packet which)
{
    const struct gate_call *c = t->call;
    const struct addr *neighbour = &t->gate->neighbours[c->called.family == 6];

    switch (which) {
    case GATE_SENT_TO_CALLED:
        return firewall_packet_of_program(&c->called, c->user);
    case GATE_SENT_TO_ENDPOINT:
        return firewall_packet_of_program(&c->endpoint, c->user);
    case GATE_ARRIVING_AT_CALLED:
        return firewall_packet_arriving(&c->from, &c->called);
    case GATE_ARRIVING_AT_ENDPOINT:
        return firewall_packet_arriving(&t->from, &c->endpoint);
    case GATE_TRANSLATED_FROM_CALLED:
        return firewall_packet_to_port(&c->from, &c->called, t->port);
    case GATE_TRANSLATED_FROM_ENDPOINT:
        return firewall_packet_to_port(&t->from, &c->endpoint, t->port);
    case GATE_FORWARDED_TO_ENDPOINT:
        return firewall_packet_forwarded(&t->from, &c->endpoint);
    case GATE_FORWARDED_IN_PLACE:
        return firewall_packet_in_place(&c->from, &c->called,
                                        neighbour->family ? *neighbour : c->called,
                                        t->gate->uses_iptables);
    case GATE_COPIED:
        return firewall_packet_copied(&c->from, &c->called);
    case GATE_NO_PACKET:
    case GATE_PACKETS:
        break;
    }
    return (struct rule_packet){0};
}

static const struct rule_packet *packet_of(struct trial *t, enum gate_packet which)
{
    if (which == GATE_NO_PACKET)
        return NULL;
    if (!t->is_made[which])
        t->packets[which] = make_packet(t, which);
    t->is_made[which] = true;
    return &t->packets[which];
}

/* Finds how an inbound call has come in, which matters only with capture by iptables. */
static void find_way_in(struct trial *t, struct gate_facts *f)
{
    const struct firewall_gate *g = t->gate;
    const struct rule_packet *p = packet_of(t, GATE_ARRIVING_AT_CALLED);

    for (size_t i = 0; i < g->filtered.count; i++)
        f->is_from_filtered_bridge |= strcmp(g->filtered.names[i], p->in.name) == 0;
    f->is_forwarded =
        f->target == GATE_TO_PUBLISHED &&
        ruleset_judge(g->rules, RULESET_PREROUTING_NAT, p, NULL, NULL) != RULESET_ADMITS;
}

static struct gate_facts find_facts(struct trial *t)
{
    const struct firewall_gate *g = t->gate;
    const struct gate_call *c = t->call;
    struct gate_facts f = {.kind = c->kind, .uses_iptables = g->uses_iptables};

    t->port = firewall_find_port(g->ports, g->port_count,
                                 c->kind == GATE_FROM_CONTAINER ? &c->endpoint : &c->called);
    if (t->port)
        f.target = t->port->is_labelled ? GATE_TO_LABELLED : GATE_TO_PUBLISHED;
    if (c->kind == GATE_FROM_CONTAINER) {
        t->from = firewall_caller_in_family(&c->from, c->endpoint.family);
        f.is_to_host = packet_of(t, GATE_ARRIVING_AT_ENDPOINT)->is_to_host;
    } else if (c->kind == GATE_INBOUND) {
        f.is_from_host = local_address_exists(&c->from);
        if (!f.is_from_host && f.uses_iptables && f.target != GATE_TO_LABELLED)
            find_way_in(t, &f);
    }
    return f;
}

/* Asks the rules, and remembers for `weft status` why a call is refused. A kept connection is only
 * retired, so that is not reported. */
static enum ruleset_verdict run_check(struct trial *t, const struct gate_check *check)
{
    const struct rule_packet *p = packet_of(t, check->packet),
                             *passed = packet_of(t, check->passed);
    struct firewall_gate *g = t->gate;
    enum ruleset_verdict verdict;
    struct buf why;

    if (t->call->kind == GATE_KEPT)
        return ruleset_judge(g->rules, check->path, p, passed, NULL);
    buf_init(&why, ERR_TEXT_MAX);
    verdict = ruleset_judge(g->rules, check->path, p, passed, &why);
    if (verdict == RULESET_UNDECIDED) {
        buf_clear(&g->undecided);
        buf_add(&g->undecided, buf_str(&why));
        g->undecided_until_ms = now_ms() + REPORT_MS;
    }
    if (verdict == RULESET_REFUSES)
        note_refusal(g, check->path, p);
    buf_done(&why);
    return verdict;
}

static bool refuses(struct firewall_gate *g, const struct gate_call *c)
{
    struct trial t = {.gate = g, .call = c};
    const struct gate_facts facts = find_facts(&t);
    const struct gate_checks checks = gate_decide_checks(&facts);

    for (size_t i = 0; i < checks.count; i++) {
        if (gate_check_refuses(&checks.items[i], run_check(&t, &checks.items[i])))
            return true;
    }
    return false;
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

/* Makes the workers forget their answers, and tells them which calls to ask about. The caller holds
 * the lock. */
static void publish(struct firewall_gate *g)
{
    mem_free(g->answers);
    g->answers = NULL;
    atomic_store(&proxy_gate(g->agent->proxy)->kinds,
                 gate_decide_kinds(g->refusing, g->ports, g->port_count, g->uses_iptables,
                                   g->filtered.count > 0));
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
    (void)pthread_mutex_unlock(&g->lock);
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
        publish(g);
        (void)pthread_mutex_unlock(&g->lock);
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
    (void)pthread_mutex_unlock(&g->lock);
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
