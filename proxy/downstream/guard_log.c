#include "proxy/downstream/guard_log.h"

#include <stdio.h>

#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "proxy/auth/authorize.h"
#include "proxy/http/client.h"

#define OPEN_AGAIN_MS    100 /* while another process has the log */
#define PACKETS_PER_TURN 64
#define RECENT_COUNT     1024u
#define RECENT_MS        60000 /* a connection counts once in this time, whatever it sends */

enum { N_READY = 1, N_TIMER = 2 };

struct guard_log {
    struct worker *worker;
    struct task task;
    struct timer timer;
    struct watch watch;
    struct problem *unread;
    struct recent {
        uint64_t hash;
        int64_t until_ms;
    } recent[RECENT_COUNT];
};

/* A connection of which a packet was logged. */
struct logged_call {
    struct worker *worker;
    struct addr from, to;
    enum guard_caller caller;
    struct alias alias;              /* without one, only `service` is set, to `to` */
    const struct listener *listener; /* of the service; NULL: the port has none */
};

enum alias_fate guard_log_fate(const struct alias *to, enum guard_caller from, bool is_translated)
{
    switch (from) {
    case GUARD_STRANGER:
        break;
    case GUARD_CONTAINER:
        return is_translated ? ALIAS_REFUSED : to->containers;
    case GUARD_LOOPBACK:
        return to->host == ALIAS_CAPTURED ? ALIAS_CAPTURED : ALIAS_IGNORED;
    case GUARD_PROGRAM:
        return to->host;
    }
    return ALIAS_REFUSED;
}

/* Describes a connection that has ended at this moment. */
static struct stream_info describe(const struct logged_call *c,
                                   const struct connection_info *client, enum outcome outcome)
{
    const int64_t now_ms = loop_now_ms(c->worker->loop);

    return (struct stream_info){.client = client,
                                .rules = c->worker->snap->root,
                                .listener = client->listener,
                                .outcome = outcome,
                                .started_ms = now_ms,
                                .started_wall_ms = loop_wall_ms(c->worker->loop),
                                .ended_ms = now_ms,
                                .grpc_status = -1};
}

static struct connection_info as_inbound(const struct logged_call *c)
{
    return (struct connection_info){.kind = LISTENER_INBOUND,
                                    .listener = c->listener,
                                    .remote = c->from,
                                    .original = c->alias.service};
}

/* ---- refused ---- */

/* Shows the call in `weft status` for a while. `verb` begins the sentence. */
static void report(const struct logged_call *c, enum problem_code code, const char *verb)
{
    const struct listener *l = c->listener;
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX], subject[32];

    (void)snprintf(subject, sizeof(subject), "guard %u", c->alias.service.port);
    addr_format_ip(&c->from, from);
    addr_format(&c->to, to);
    if (!l) {
        problem_raise_on(str_from(subject), code,
                         "%s calls from %s to %s, a closed port: call its site or service by name, "
                         "or see what weft status says about the port",
                         verb, from, to);
        return;
    }
    problem_raise_on(str_from(subject), code,
                     "%s calls from %s to %s, because they would reach service %.*s/%.*s past the "
                     "agent: call %.*s.%.*s.mesh instead%s",
                     verb, from, to, STR_ARG(l->workload_ns), STR_ARG(l->workload),
                     STR_ARG(l->workload), STR_ARG(l->workload_ns),
                     c->caller == GUARD_STRANGER ? ", from a member or through a gateway" : "");
}

/* Only a caller on this host makes it a problem: others may be anybody. */
static void count_refusal(const struct logged_call *c)
{
    const struct connection_info client = as_inbound(c);
    struct stream_info s = describe(c, &client, OUTCOME_GUARD_REFUSED);
    char to[ADDR_TEXT_MAX];

    (void)snprintf(s.failure, sizeof(s.failure), "it went to %s", addr_format(&c->to, to));
    worker_record_end(c->worker, &s);
    stat_add(&c->worker->live.guard_refused, 1);
    report(c, c->caller == GUARD_STRANGER ? PROBLEM_NOTE : PROBLEM_GUARD_REFUSES,
           "the guard refuses");
}

/* ---- would be refused ---- */

static bool is_on_trial(const struct policy_set *set)
{
    return set->is_dry_run && set->action != POLICY_AUDIT;
}

/* Any policy that is enforced guards the service, whomever it admits. */
static void predict_refusal(const struct logged_call *c)
{
    struct proxy_shared *p = c->worker->proxy;
    struct connection_info client = as_inbound(c);
    const struct stream_info s = describe(c, &client, OUTCOME_TUNNEL_DONE);
    const struct listener *l = c->listener;

    plaintext_note_direct(&p->plaintext, &c->from, c->alias.service.port, s.started_wall_ms);
    client.is_direct = true;
    recorder_add_kind(&c->worker->recorder, &s);
    for (size_t i = 0; i < l->policy_count; i++) {
        if (is_on_trial(&l->policies[i])) {
            policy_counts_add(&p->policies, &l->policies[i], NULL, &s);
            report(c, PROBLEM_NOTE, "once the policy on trial is enforced, the guard would refuse");
            return;
        }
    }
}

/* ---- would be captured ---- */

struct trial {
    struct policy_counts *counts;
    const struct stream_info *call;
    bool has_matched;
};

static void count_match(void *arg, const struct policy_set *set,
                        const struct authorization_rule *rule)
{
    struct trial *t = arg;

    if (!is_on_trial(set))
        return;
    policy_counts_add(t->counts, set, rule, t->call);
    t->has_matched = true;
}

/* Evaluates the policies on trial. The caller's requests are not known, so it has to pass with two
 * different ones, as in a dry run. */
static void try_policies(const struct logged_call *c, struct str identity)
{
    const struct stream requests[] = {
        {.in_head = {.method = STR("GET"), .path = STR("/")}},
        {.in_head = {.method = STR("POST"), .path = STR("/any/other/path")}}};
    struct connection_info client = as_inbound(c);
    struct stream_info s = describe(c, &client, OUTCOME_NONE);
    struct trial trial = {.counts = &c->worker->proxy->policies, .call = &s};
    struct identity peer;
    struct arena arena;
    struct err ignored; /* the caller then matches no principal */

    client.is_mutual = true;
    client.peer_uri = identity;
    client.peer = identity_parse(identity, &peer, &ignored) == 0 ? &peer : NULL;
    arena_init(&arena);
    s.arena = &arena;
    for (size_t i = 0; i < COUNT(requests) && !trial.has_matched; i++) {
        s.stream = c->listener->protocol == APP_TCP ? NULL : &requests[i];
        (void)authorize(c->listener->policies, c->listener->policy_count, &s, count_match, &trial);
    }
    arena_done(&arena);
}

/* Is the caller docker-proxy? Its own callers are logged at the published port. */
static bool is_relay(struct client *caller)
{
    const struct caller_key docker = {.is_set = true, .unit = STR("docker.service")};
    struct owner_match m;

    client_need_owner(caller);
    m = owner_fits(caller->worker->owners, &caller->owner, &caller->info.remote, &docker);
    return m.is_certain && m.rank > 0;
}

/* A program that has closed its connection meanwhile is taken to have the host's identity. */
static void predict_capture(const struct logged_call *c)
{
    struct worker *w = c->worker;
    struct client caller = {
        .info = {.remote = c->from, .original = c->to}, .worker = w, .socket = SOCKET_OUTBOUND};
    const struct snap *part = client_snap(&caller);
    const struct snapshot *rules = (part ? part : w->snap)->root;
    struct stream_info s;
    struct str identity;
    struct buf pair;

    caller.info.listener = snapshot_members(rules);
    if (!caller.info.listener || (c->caller == GUARD_PROGRAM && is_relay(&caller)))
        return;
    caller.info.kind = LISTENER_OUTBOUND;
    caller.info.original = c->alias.service;
    s = describe(c, &caller.info, OUTCOME_TUNNEL_DONE);
    recorder_add_kind(&w->recorder, &s);
    identity = snapshot_caller_identity(rules, caller.info.listener);
    buf_init(&pair, RECORD_TEXT_MAX);
    buf_printf(&pair, "%.*s/%.*s %.*s", STR_ARG(c->listener->workload_ns),
               STR_ARG(c->listener->workload), STR_ARG(identity));
    if (!pair.failed)
        aliases_note_caller(&w->proxy->aliases, buf_str(&pair), s.ended_ms);
    buf_done(&pair);
    try_policies(c, identity);
}

/* ---- the log ---- */

/* Has a packet of this connection been logged lately? A caller repeats a SYN that was dropped, and
 * a packet may pass the rules of a bridge and those of IP. */
static bool is_repeated(struct guard_log *g, const struct logged_packet *p)
{
    const uint64_t hash = (uint64_t)addr_hash(&p->from) * 31 + addr_hash(&p->to);
    const int64_t now_ms = loop_now_ms(g->worker->loop);
    struct recent *r = &g->recent[hash % RECENT_COUNT];

    if (r->hash == hash && now_ms < r->until_ms)
        return true;
    *r = (struct recent){hash, now_ms + RECENT_MS};
    return false;
}

static enum guard_caller find_caller(struct aliases *aliases, const struct logged_call *c)
{
    if (addr_is_loopback(&c->to) || addr_is_loopback(&c->from))
        return GUARD_LOOPBACK;
    if (local_address_exists(&c->from))
        return GUARD_PROGRAM;
    return aliases_is_container(aliases, &c->from) ? GUARD_CONTAINER : GUARD_STRANGER;
}

static void take_packet(void *arg, const struct logged_packet *p)
{
    struct guard_log *g = arg;
    struct aliases *aliases = &g->worker->proxy->aliases;
    struct logged_call c = {.worker = g->worker,
                            .from = p->is_answer ? p->to : p->from,
                            .to = p->is_answer ? p->from : p->to};
    enum alias_fate fate;
    bool is_alias;

    if (!g->worker->snap || is_repeated(g, p))
        return;
    is_alias = aliases_find(aliases, &c.to, &c.alias);
    if (!is_alias)
        c.alias.service = c.to;
    c.caller = find_caller(aliases, &c);
    c.listener = snapshot_inbound(g->worker->snap->root, c.alias.service.port);
    if (!c.listener)
        c.listener = snapshot_bound(g->worker->snap->root, &c.alias.service);
    if (!p->is_answer) {
        count_refusal(&c);
        return;
    }
    if (!is_alias || c.alias.is_guarded || !c.listener)
        return;
    fate = guard_log_fate(&c.alias, c.caller, p->is_translated);
    if (fate == ALIAS_REFUSED)
        predict_refusal(&c);
    else if (fate == ALIAS_CAPTURED)
        predict_capture(&c);
}

static void open_log(struct guard_log *g)
{
    struct err err = {.code = ERR_CONFLICT};
    int fd = g->worker->holding ? -1 : packet_log_open(g->worker->proxy->syn_queue, &err);

    if (fd >= 0) {
        watch_init(&g->watch, &g->task, fd, N_READY, 0);
        watch_want(&g->watch, true, false);
    } else if (err.code == ERR_CONFLICT) {
        timer_in(&g->timer, OPEN_AGAIN_MS);
    } else {
        problem_raise_note(&g->unread,
                           "what the guard refuses is neither counted nor predicted: %s; load the "
                           "module nfnetlink_log and restart the agent",
                           err.text);
    }
}

static void run(struct task *t, unsigned notes)
{
    struct guard_log *g = CONTAINER(t, struct guard_log, task);

    if (notes & N_TIMER)
        open_log(g);
    for (int i = 0; i < PACKETS_PER_TURN && g->watch.fd >= 0; i++) {
        if (!packet_log_read(g->watch.fd, take_packet, g))
            break;
    }
}

void guard_log_init(struct worker *w)
{
    struct guard_log *g;

    if (w->index != 0 || w->proxy->syn_queue == 0)
        return;
    g = w->slots[SLOT_GUARD_LOG] = MEM_NEW(struct guard_log);
    g->worker = w;
    task_init(&g->task, w->loop, run);
    timer_init(&g->timer, &g->task, N_TIMER);
    watch_init(&g->watch, &g->task, -1, N_READY, 0);
    task_wake(&g->task, N_TIMER);
}

void guard_log_stop(struct worker *w)
{
    struct guard_log *g = w->slots[SLOT_GUARD_LOG];

    if (!g)
        return;
    watch_close(&g->watch);
    timer_stop(&g->timer);
    task_forget(&g->task);
    problem_clear(&g->unread);
}

void guard_log_done(struct worker *w)
{
    mem_free(w->slots[SLOT_GUARD_LOG]);
    w->slots[SLOT_GUARD_LOG] = NULL;
}
