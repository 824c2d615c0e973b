/* On the writer: which servers have a session of which host.
 *
 * A server has one session of a host at most, and its reports arrive in order. So the end of a
 * session removes that server's claim and no other, however late it comes.
 *
 * Two claims are usual for a moment, while a host moves. If both stay, the server with the older
 * one probes its machine. If that answers, the newer session is a clone's, and is closed. */
#include <stdio.h>

#include "cmd/server/publish/presence_parts.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"

#define CHECK_MS      1000
#define DISPUTE_MS    1000 /* for the older session to end by itself */
#define DISPUTES_OPEN 64u  /* probes at a time */
#define COMPLETE_MS   5000 /* for the servers to report to a new writer */

struct dispute {
    struct presences *presences;
    struct str host_id; /* owned */
    int64_t due_ms;
    struct peer_call *call;
    struct str newer, question; /* of that call; owned */
};

static struct str id_of(const struct presences *p, const struct source *source)
{
    return source == &p->claims.self ? peers_at(p->server->peers, 0)->id : source->id;
}

static void check_soon(struct claims *all)
{
    if (all->timer.at_ms == 0)
        timer_in(&all->timer, CHECK_MS);
}

/* ---- claims ---- */

static bool remove_claim(struct presence_member *m, const struct source *source)
{
    struct claim **at = &m->claims, *c;

    while (*at && (*at)->source != source)
        at = &(*at)->next;
    c = *at;
    if (!c)
        return false;
    *at = c->next;
    mem_free(c);
    return true;
}

static bool precedes(const struct attendance *a, const struct attendance *b)
{
    return !a->from.family == !b->from.family ? a->since_ms <= b->since_ms : a->from.family != 0;
}

static void add_claim(struct presence_member *m, const struct source *source,
                      const struct attendance *a)
{
    struct claim **at = &m->claims, *c = MEM_NEW(struct claim);

    while (*at && precedes(&(*at)->session, a))
        at = &(*at)->next;
    *c = (struct claim){.next = *at, .source = source, .session = *a};
    *at = c;
}

/* An Envoy may poll several servers. */
static bool is_disputed(const struct presence_member *m)
{
    return m && m->claims && m->claims->next && m->claims->session.from.family;
}

static void open_dispute(struct presences *p, struct str host_id)
{
    struct dispute *d;

    if (map_get(&p->claims.disputes, host_id))
        return;
    d = MEM_NEW(struct dispute);
    d->presences = p;
    d->host_id = str_copy(host_id);
    d->due_ms = loop_now_ms(p->server->loop) + DISPUTE_MS;
    map_put(&p->claims.disputes, host_id, d);
    check_soon(&p->claims);
}

/* `has_left` is that of the session that has just ended, if it was the last. */
static void settle(struct presences *p, struct str host_id, struct presence_member *m,
                   bool has_left)
{
    m->has_left = m->claims || has_left;
    for (const struct claim *c = m->claims; c; c = c->next)
        m->has_left = m->has_left && c->session.has_left;
    if (is_disputed(m))
        open_dispute(p, host_id);
    judge_host(p, host_id, m);
}

void claims_take(struct presences *p, const struct source *source, struct str host_id,
                 const struct attendance *session)
{
    struct presence_member *m = judge_member(p, host_id);

    (void)remove_claim(m, source);
    if (!session->is_over)
        add_claim(m, source, session);
    if (m->is_unseen)
        m->is_outdated = session->was_stopped && !m->has_left && m->before_ms == 0;
    m->is_unseen = false;
    m->before_ms = m->grace_ms = 0;
    m->since_ms = loop_now_ms(p->server->loop);
    m->how = session->how;
    clocks_restart(p, m);
    settle(p, host_id, m, session->has_left);
}

/* Nothing is known of these sessions any more; their agents need time to find another server. */
static void drop_claims(struct presences *p, const struct source *source)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&p->judge.members, &i));) {
        struct presence_member *m = e->value;

        if (!remove_claim(m, source))
            continue;
        m->is_unseen = !m->claims;
        m->unseen_ms = m->since_ms = source->heard_ms;
        m->grace_ms = m->claims ? 0 : loop_now_ms(p->server->loop) + PRESENCE_GRACE_MS;
        settle(p, e->key, m, m->has_left);
    }
}

static void drop_source(struct presences *p, struct source *source)
{
    drop_claims(p, source);
    map_del(&p->claims.sources, source->id);
    str_free(source->id);
    mem_free(source);
}

/* ---- disputes ---- */

static void end_probe(struct dispute *d)
{
    peers_cancel(d->call);
    str_free(d->newer);
    str_free(d->question);
    d->call = NULL;
    d->newer = d->question = STR_NONE;
}

static void dispute_free(struct dispute *d)
{
    end_probe(d);
    str_free(d->host_id);
    mem_free(d);
}

static void on_probed(void *arg, const struct peer_answer *answer)
{
    struct dispute *d = arg;
    struct presences *p = d->presences;

    d->call = NULL;
    if (answer->err && answer->err->code == ERR_CONFLICT)
        (void)peers_call(
            p->server->peers, d->newer,
            &(struct peer_question){.route = PRESENCE_EVICT_ROUTE, .body = d->question}, NULL,
            NULL);
    end_probe(d);
    d->due_ms = loop_now_ms(p->server->loop) + DISPUTE_MS;
}

static void probe(struct presences *p, struct dispute *d, const struct claim *older)
{
    const struct claim *newer = older->next;
    bool is_agentless = newer->session.from.family == 0;
    char text[ADDR_TEXT_MAX];
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, 1024);
    json_object(&w, NULL);
    json_str(&w, "host", d->host_id);
    if (!is_agentless)
        json_cstr(&w, "address", addr_format_ip(&newer->session.from, text));
    json_end(&w);
    d->newer = str_copy(id_of(p, newer->source));
    d->question = str_copy(buf_str(&b));
    buf_done(&b);
    /* An agent takes the place of an Envoy without a probe. */
    d->call = peers_call(p->server->peers, is_agentless ? d->newer : id_of(p, older->source),
                         &(struct peer_question){.route = is_agentless ? PRESENCE_EVICT_ROUTE
                                                                       : PRESENCE_CONTEST_ROUTE,
                                                 .body = d->question,
                                                 .timeout_ms = PRESENCE_CONTEST_MS},
                         on_probed, d);
}

static void check_disputes(struct presences *p)
{
    const struct map_entry *e;
    size_t open = 0;

    for (size_t i = 0; (e = map_each(&p->claims.disputes, &i));) {
        const struct presence_member *m = map_get(&p->judge.members, e->key);
        struct dispute *d = e->value;

        if (!is_disputed(m)) {
            dispute_free(map_del(&p->claims.disputes, e->key));
            continue;
        }
        if (!d->call && open < DISPUTES_OPEN && d->due_ms <= loop_now_ms(p->server->loop))
            probe(p, d, m->claims);
        open += d->call != NULL;
    }
}

/* ---- reports ---- */

static void take_hosts(struct presences *p, const struct source *source, const struct node *hosts)
{
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        struct attendance a = {.has_left = node_is_true(n, "left"),
                               .how = departure_read(n),
                               .is_over = node_is_true(n, "over"),
                               .was_stopped = node_is_true(n, "wasStopped")};
        int64_t age_ms = 0;

        if (!addr_parse_ip(node_text(n, "address"), &a.from))
            a.from = (struct addr){0};
        if (!str_int(node_text(n, "ageMs"), 0, INT64_MAX / 2, &age_ms))
            age_ms = 0;
        (void)snprintf(a.network, sizeof(a.network), "%.*s", STR_ARG(node_text(n, "network")));
        a.since_ms = loop_now_ms(p->server->loop) - age_ms;
        claims_take(p, source, node_text(n, "id"), &a);
    }
}

static int take_report(struct presences *p, const struct peer_request *r, struct arena *a,
                       struct err *err)
{
    struct source *source = map_get(&p->claims.sources, r->from);
    struct node *report;

    if (!p->judge.job.is_running || str_eq(r->from, id_of(p, &p->claims.self)))
        return err_set(err, ERR_IO, "the writer has changed");
    if (json_read(r->body, a, &report, err))
        return -1;
    if (!source && !node_is_true(report, "whole"))
        return err_set(err, ERR_MISSING, "the writer does not know the sessions of this server");
    if (!source) {
        source = MEM_NEW(struct source);
        source->id = str_copy(r->from);
        map_put(&p->claims.sources, r->from, source);
    } else if (node_is_true(report, "whole")) {
        drop_claims(p, source);
    }
    source->heard_ms = loop_now_ms(p->server->loop);
    take_hosts(p, source, node_get(report, STR("hosts")));
    check_soon(&p->claims);
    return 0;
}

static void on_report(struct peer_request *r)
{
    struct arena a;
    struct err err;

    arena_init(&a);
    if (take_report(r->owner, r, &a, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
    arena_done(&a);
}

/* A server that has lost its lease is not waited for, unless it still reports. */
static bool has_vanished(const struct presences *p, const struct source *source)
{
    const struct peer_server *peer = peers_find(p->server->peers, source->id);
    int64_t silent_ms = loop_now_ms(p->server->loop) - source->heard_ms;

    return silent_ms >= REPORT_SILENT_MS ||
           (!(peer && peer->is_live) && silent_ms > REPORT_EVERY_MS + CHECK_MS);
}

static void run(struct task *t, unsigned notes)
{
    struct presences *p = CONTAINER(t, struct presences, claims.task);
    const struct map_entry *e;

    (void)notes; /* the timer's alone */
    for (size_t i = 0; (e = map_each(&p->claims.sources, &i));) {
        if (!has_vanished(p, e->value))
            continue;
        log_warn("a server is silent, its hosts have %d s to find another id=%.*s",
                 PRESENCE_GRACE_MS / 1000, STR_ARG(e->key));
        drop_source(p, e->value);
    }
    check_disputes(p);
    if (p->claims.sources.count + p->claims.disputes.count > 0)
        timer_in(&p->claims.timer, CHECK_MS);
}

/* ---- questions ---- */

struct str presence_server_of(const struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);

    return m && m->claims ? id_of(p, m->claims->source) : STR_NONE;
}

bool claims_lack_a_server(const struct presences *p)
{
    const struct peers *peers = p->server->peers;

    for (size_t i = 1; i < peers_count(peers); i++) {
        if (peers_at(peers, i)->is_live && !map_get(&p->claims.sources, peers_at(peers, i)->id))
            return true;
    }
    return false;
}

bool presence_is_complete(const struct presences *p)
{
    return p->judge.job.is_running &&
           (loop_now_ms(p->server->loop) - p->judge.started_ms >= COMPLETE_MS ||
            !claims_lack_a_server(p));
}

static void on_where(struct peer_request *r)
{
    peer_answer(r, presence_server_of(r->owner, r->body));
}

void claims_init(struct presences *p)
{
    struct claims *all = &p->claims;

    map_init(&all->sources);
    map_init(&all->disputes);
    task_init(&all->task, p->server->loop, run);
    timer_init(&all->timer, &all->task, 1);
    all->report_route = (struct peer_route){
        .name = REPORT_ROUTE, .run = on_report, .owner = p, .needs_writer = true};
    all->where_route = (struct peer_route){
        .name = PRESENCE_WHERE_ROUTE, .run = on_where, .owner = p, .needs_writer = true};
    peers_add_route(p->server->peers, &all->report_route);
    peers_add_route(p->server->peers, &all->where_route);
}

void claims_clear(struct presences *p)
{
    struct claims *all = &p->claims;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&p->judge.members, &i));) {
        struct presence_member *m = e->value;

        while (m->claims)
            (void)remove_claim(m, m->claims->source);
    }
    for (size_t i = 0; (e = map_each(&all->disputes, &i));)
        dispute_free(e->value);
    for (size_t i = 0; (e = map_each(&all->sources, &i));) {
        str_free(((struct source *)e->value)->id);
        mem_free(e->value);
    }
    map_done(&all->disputes);
    map_done(&all->sources);
    timer_stop(&all->timer);
}

void claims_done(struct presences *p)
{
    peers_remove_route(&p->claims.report_route);
    peers_remove_route(&p->claims.where_route);
    task_forget(&p->claims.task);
}
