#include "cmd/agent/firewall/firewall_gate.h"

#include <pthread.h>
#include <string.h>
#include <time.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/capture/generation.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/firewall/firewall_packet.h"
#include "cmd/agent/firewall/firewall_reader.h"
#include "cmd/agent/firewall/firewall_report.h"
#include "cmd/agent/firewall/gate_decision.h"
#include "cmd/agent/ruleset/ruleset.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "proxy/proxy.h"
#include "proxy/worker/gate.h"

#define RENEW_MS    20           /* a reading that costs more is not done on a worker */
#define SHORT_BYTES (256u << 10) /* longer rules are read there only to confirm a refusal */
#define REPORT_MS   600000       /* after a call that was refused or not decided */
#define REVIEW_MS   30000        /* of kept connections, for sets whose change is not noticed */
#define ANSWERS     1024u
#define REFUSAL_MS  100 /* short, because a reload of the firewall refuses all for a moment */
#define ANSWER_MS   2000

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

struct firewall_gate {
    struct agent_state *agent;
    const struct firewall_facts *facts;
    int64_t next_review_ms;
    struct problem *unread;
    uint64_t large; /* of the facts that were taken last */
    bool uses_iptables;

    pthread_mutex_t lock; /* for the following; nobody asks the kernel while holding it */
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
    uint64_t epoch; /* how often they were forgotten */
};

/* ---- on a worker ---- */

static int64_t now_ms(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_MONOTONIC_COARSE, &now); /* Linux always has it */
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* A call that is being judged. Its packets take netlink requests, so each is made when needed. */
struct trial {
    struct firewall_gate *gate;
    const struct gate_call *call;
    /* What the gate had at the start. */
    struct ruleset *rules; /* referenced */
    int64_t generation, cost_ms;
    uint64_t epoch;
    struct addr neighbour;
    struct gate_port port; /* port 0: it leads to no container */

    struct addr from; /* of a container, in the family of the endpoint */
    /* For `weft status`; empty if there is nothing to say. */
    struct buf undecided, refused;
    bool explains_refusal;
    struct rule_packet packets[GATE_PACKETS];
    bool is_made[GATE_PACKETS];
};

static struct rule_packet make_packet(const struct trial *t, enum gate_packet which)
{
    const struct gate_call *c = t->call;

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
        return firewall_packet_to_port(&c->from, &c->called, &t->port);
    case GATE_TRANSLATED_FROM_ENDPOINT:
        return firewall_packet_to_port(&t->from, &c->endpoint, &t->port);
    case GATE_FORWARDED_TO_ENDPOINT:
        return firewall_packet_forwarded(&t->from, &c->endpoint);
    case GATE_FORWARDED_IN_PLACE:
        return firewall_packet_in_place(&c->from, &c->called,
                                        t->neighbour.family ? t->neighbour : c->called,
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

static bool is_filtered(struct firewall_gate *g, const char *link)
{
    bool is = false;

    (void)pthread_mutex_lock(&g->lock);
    for (size_t i = 0; i < g->filtered.count; i++)
        is |= strcmp(g->filtered.names[i], link) == 0;
    (void)pthread_mutex_unlock(&g->lock);
    return is;
}

/* Finds how an inbound call has come in, which matters only with capture by iptables. */
static void find_way_in(struct trial *t, struct gate_facts *f)
{
    const struct rule_packet *p = packet_of(t, GATE_ARRIVING_AT_CALLED);

    f->is_from_filtered_bridge = is_filtered(t->gate, p->in.name);
    f->is_forwarded =
        f->target == GATE_TO_PUBLISHED &&
        ruleset_judge(t->rules, RULESET_PREROUTING_NAT, p, NULL, NULL) != RULESET_ADMITS;
}

static struct gate_facts find_facts(struct trial *t)
{
    const struct gate_call *c = t->call;
    struct gate_facts f = {.kind = c->kind, .uses_iptables = t->gate->uses_iptables};

    if (t->port.port)
        f.target = t->port.is_labelled ? GATE_TO_LABELLED : GATE_TO_PUBLISHED;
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

/* Describes a refusal for `weft status`: the kernel's counters and log do not show it. */
static void explain_refusal(struct trial *t, enum ruleset_path path, const struct rule_packet *p)
{
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    buf_printf(&t->refused, "a call from %s to %s is refused by ", addr_format_ip(&p->from, from),
               addr_format(&p->to, to));
    if (!ruleset_find_refusal(t->rules, path, p, &t->refused))
        buf_clear(&t->refused);
}

/* Asks the rules, and describes why a call is refused. A kept connection is only retired, so that
 * is not reported. */
static enum ruleset_verdict run_check(struct trial *t, const struct gate_check *check)
{
    const struct rule_packet *p = packet_of(t, check->packet),
                             *passed = packet_of(t, check->passed);
    enum ruleset_verdict verdict;

    if (t->call->kind == GATE_KEPT)
        return ruleset_judge(t->rules, check->path, p, passed, NULL);
    verdict = ruleset_judge(t->rules, check->path, p, passed, &t->undecided);
    if (verdict == RULESET_REFUSES && t->explains_refusal)
        explain_refusal(t, check->path, p);
    return verdict;
}

static bool refuses(struct trial *t)
{
    const struct gate_facts facts = find_facts(t);
    const struct gate_checks checks = gate_decide_checks(&facts);

    buf_clear(&t->undecided);
    buf_clear(&t->refused);
    for (size_t i = 0; i < checks.count; i++) {
        if (gate_check_refuses(&checks.items[i], run_check(t, &checks.items[i])))
            return true;
    }
    return false;
}

/* The caller holds the lock. */
static void note_change(struct firewall_gate *g)
{
    g->changed_ms = now_ms();
    g->undecided_until_ms = g->refused_until_ms = 0;
}

/* Reads the rules again if they have changed, and returns true if it has. They replace those of the
 * gate, unless another thread was faster. */
static bool renew_rules(struct trial *t)
{
    int64_t generation = firewall_generation(NULL);
    struct firewall_gate *g = t->gate;
    struct err ignored; /* the control thread reports it */
    struct ruleset *rules;

    if (generation == t->generation)
        return false;
    rules = ruleset_read(&ignored);
    (void)pthread_mutex_lock(&g->lock);
    if (g->rules == t->rules)
        g->generation = generation;
    if (g->rules == t->rules && rules) {
        ruleset_free(g->rules); /* the trial still has a reference */
        g->rules = ruleset_ref(rules);
        note_change(g);
    }
    (void)pthread_mutex_unlock(&g->lock);
    if (!rules)
        return false;
    ruleset_free(t->rules);
    t->rules = rules;
    t->explains_refusal = true;
    return true;
}

/* Judges by the current rules where that is quick. Long ones are read only after a refusal: a
 * runtime admits a new network just before its first container calls, and outdated rules may name
 * sets that are gone. */
static bool admits(struct trial *t)
{
    nft_socket_keep();
    if (ruleset_bytes(t->rules) <= SHORT_BYTES) {
        (void)renew_rules(t); /* they are used in any case */
        return !refuses(t);
    }
    return !refuses(t) || (t->cost_ms <= RENEW_MS && renew_rules(t) && !refuses(t));
}

/* Copies what the call is judged by. The caller holds the lock. */
static void begin_trial(struct firewall_gate *g, const struct gate_call *c, struct trial *t)
{
    const struct gate_port *port = firewall_find_port(
        g->ports, g->port_count, c->kind == GATE_FROM_CONTAINER ? &c->endpoint : &c->called);

    *t = (struct trial){.gate = g,
                        .call = c,
                        .rules = ruleset_ref(g->rules),
                        .generation = g->generation,
                        .cost_ms = g->cost_ms,
                        .epoch = g->epoch,
                        .neighbour = g->neighbours[c->called.family == 6],
                        .port = port ? *port : (struct gate_port){0},
                        .explains_refusal = now_ms() >= g->refused_until_ms};
    buf_init(&t->undecided, ERR_TEXT_MAX);
    buf_init(&t->refused, ERR_TEXT_MAX);
}

/* Keeps a sentence for `weft status`, unless it is empty, and ends it. The caller holds the lock.
 */
static void report(struct buf *sentence, struct buf *to, int64_t *until_ms)
{
    if (sentence->n > 0) {
        buf_clear(to);
        buf_add(to, buf_str(sentence));
        *until_ms = now_ms() + REPORT_MS;
    }
    buf_done(sentence);
}

/* The caller holds the lock. */
static struct answer *find_answer(struct firewall_gate *g, const struct question *q)
{
    if (!g->answers)
        g->answers = mem_zalloc(ANSWERS * sizeof(*g->answers));
    return &g->answers[str_hash((struct str){(const char *)q, sizeof(*q)}) % ANSWERS];
}

/* The caller holds the lock. */
static enum gate_answer word_answer(const struct firewall_gate *g, bool is_admitted)
{
    if (is_admitted)
        return GATE_ADMITS;
    return now_ms() < g->changed_ms + GATE_GRACE_MS ? GATE_REFUSES_FOR_NOW : GATE_REFUSES;
}

/* Judges a call, and keeps the answer unless the rules have changed meanwhile. */
static enum gate_answer hold_trial(struct trial *t, const struct question *q)
{
    struct firewall_gate *g = t->gate;
    bool is_admitted = admits(t);
    enum gate_answer answer;

    (void)pthread_mutex_lock(&g->lock);
    if (t->epoch == g->epoch)
        *find_answer(g, q) =
            (struct answer){*q, now_ms() + (is_admitted ? ANSWER_MS : REFUSAL_MS), is_admitted};
    report(&t->undecided, &g->undecided, &g->undecided_until_ms);
    report(&t->refused, &g->refused, &g->refused_until_ms);
    answer = word_answer(g, is_admitted);
    (void)pthread_mutex_unlock(&g->lock);
    ruleset_free(t->rules);
    return answer;
}

static enum gate_answer judge(void *arg, const struct gate_call *c)
{
    struct question q = {c->kind, c->user, c->called.port, c->endpoint.port, {0}, {0}, {0}};
    struct firewall_gate *g = arg;
    const struct answer *kept;
    enum gate_answer answer;
    struct trial trial;
    bool is_known;

    memcpy(q.from, c->from.ip, sizeof(q.from));
    memcpy(q.called, c->called.ip, sizeof(q.called));
    memcpy(q.endpoint, c->endpoint.ip, sizeof(q.endpoint));
    (void)pthread_mutex_lock(&g->lock);
    kept = find_answer(g, &q);
    is_known = now_ms() < kept->until_ms && memcmp(&kept->question, &q, sizeof(q)) == 0;
    answer = word_answer(g, kept->admits);
    if (!is_known)
        begin_trial(g, c, &trial);
    (void)pthread_mutex_unlock(&g->lock);
    return is_known ? answer : hold_trial(&trial, &q);
}

/* ---- the rules ---- */

/* Makes the workers forget their answers, and tells them which calls to ask about. The caller holds
 * the lock. */
static void publish(struct firewall_gate *g)
{
    mem_free(g->answers);
    g->answers = NULL;
    g->epoch++;
    atomic_store(&proxy_gate(g->agent->proxy)->kinds,
                 gate_decide_kinds(g->facts->refusing, g->ports, g->port_count, g->uses_iptables,
                                   g->filtered.count > 0));
}

/* The caller holds the lock. */
static void take_rules(struct firewall_gate *g)
{
    const struct firewall_facts *f = g->facts;

    if (f->generation != g->generation || f->large != g->large)
        note_change(g);
    g->generation = f->generation;
    g->large = f->large;
    g->cost_ms = f->cost_ms;
    ruleset_free(g->rules);
    g->rules = ruleset_ref(f->rules);
}

/* Has the workers ask about their kept connections. */
static void review(struct firewall_gate *g)
{
    g->next_review_ms = loop_now_ms(g->agent->loop) + REVIEW_MS;
    atomic_fetch_add(&proxy_gate(g->agent->proxy)->changes, 1);
}

/* ---- interface ---- */

void firewall_gate_follow(struct firewall_gate *g, unsigned news)
{
    if (!g)
        return;
    if (g->facts->failure.code)
        problem_raise(&g->unread, PROBLEM_FIREWALL_BYPASSED,
                      "calls by name are not judged by the current firewall: %s; restrict them "
                      "with an AuthorizationPolicy, and set firewall_checks = off in agent.ini",
                      g->facts->failure.text);
    else
        problem_clear(&g->unread);
    (void)pthread_mutex_lock(&g->lock);
    if ((news & FIREWALL_READ) && !g->unread)
        take_rules(g);
    publish(g);
    (void)pthread_mutex_unlock(&g->lock);
    if (news & FIREWALL_CHANGED)
        review(g);
}

bool firewall_gate_check(struct firewall_gate *g)
{
    bool has_other_rules;

    if (!g)
        return false;
    if (loop_now_ms(g->agent->loop) >= g->next_review_ms)
        review(g);
    (void)pthread_mutex_lock(&g->lock);
    has_other_rules = g->rules && g->generation != g->facts->generation;
    (void)pthread_mutex_unlock(&g->lock);
    return has_other_rules;
}

static bool has_ports(const struct firewall_gate *g, const struct gate_port *ports, size_t count)
{
    bool has = count == g->port_count;

    for (size_t i = 0; i < count && has; i++) {
        const struct gate_port *a = &g->ports[i], *b = &ports[i];

        has = a->port == b->port && a->published == b->published &&
              a->is_labelled == b->is_labelled && addr_eq(&a->container, &b->container);
    }
    return has;
}

/* Only this thread writes the ports and bridges, so it compares them without the lock. */
void firewall_gate_set_ports(struct firewall_gate *g, const struct capture_plan *plan,
                             const struct gate_port *ports, size_t count)
{
    if (!g || (has_ports(g, ports, count) && addr_eq(&g->neighbours[0], &plan->neighbours[0]) &&
               addr_eq(&g->neighbours[1], &plan->neighbours[1])))
        return;
    (void)pthread_mutex_lock(&g->lock);
    memcpy(g->neighbours, plan->neighbours, sizeof(g->neighbours));
    g->port_count = MIN(count, COUNT(g->ports));
    memcpy(g->ports, ports, g->port_count * sizeof(*ports));
    publish(g);
    (void)pthread_mutex_unlock(&g->lock);
}

void firewall_gate_set_bridges(struct firewall_gate *g, const struct bridges *filtered)
{
    if (!g || !g->uses_iptables || memcmp(&g->filtered, filtered, sizeof(*filtered)) == 0)
        return;
    (void)pthread_mutex_lock(&g->lock);
    g->filtered = *filtered;
    publish(g);
    (void)pthread_mutex_unlock(&g->lock);
}

size_t firewall_gate_add_users(const struct firewall_gate *g, uint32_t *users, size_t count)
{
    struct account_ids all = {users, count};

    for (size_t i = 0; g && i < MIN(g->facts->users.count, (size_t)FIREWALL_GATE_USERS_MAX); i++) {
        uint32_t user = g->facts->users.items[i];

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

struct firewall_gate *firewall_gate_new(struct agent_state *a, const struct firewall_facts *facts)
{
    struct firewall_gate *g;

    if (!a->settings.firewall_checks)
        return NULL;
    g = MEM_NEW(struct firewall_gate);
    g->agent = a;
    g->facts = facts;
    buf_init(&g->undecided, ERR_TEXT_MAX);
    buf_init(&g->refused, ERR_TEXT_MAX);
    g->uses_iptables = capture_mode(a->capture) == CAPTURE_IPTABLES;
    (void)pthread_mutex_init(&g->lock, NULL);
    proxy_gate(a->proxy)->judge = judge;
    proxy_gate(a->proxy)->arg = g;
    firewall_gate_follow(g, FIREWALL_READ | FIREWALL_CHANGED);
    return g;
}

void firewall_gate_free(struct firewall_gate *g)
{
    if (!g)
        return;
    problem_clear(&g->unread);
    ruleset_free(g->rules);
    (void)pthread_mutex_destroy(&g->lock);
    buf_done(&g->undecided);
    buf_done(&g->refused);
    mem_free(g->answers);
    mem_free(g);
}
