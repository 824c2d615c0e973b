/* Tells an agent when the other hosts have its registration.
 *
 * The agent asks with the message "propagation". Its server then calls a barrier on every server,
 * which waits until the store's copy has the registration, until that is published, and until each
 * agent and Envoy has acknowledged that publication or a later one. One round of barriers is open
 * at a time, and answers all who had asked before it began. */
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/session_parts.h"
#include "cmd/server/state/module.h"
#include "mesh/base/mem.h"
#include "store/records/registry.h"

#define ROUTE "session.propagation"
/* Limit (Hosts): Wait for a caller's agent to acknowledge a change of another host's services.
 * If exceeded: The change goes ahead, and the command that made it names that host. */
#define ACK_MS     5000
#define BARRIER_MS 15000
#define POLL_MS    10

struct barrier {
    struct list_node link;
    struct peer_request *request;
    int64_t store_seq, end_ms;
    bool is_stored;
    uint64_t publication; /* the first that has `store_seq`; valid with `is_stored` */
};

/* ---- the barrier, on each server ---- */

/* Returns a host that has lost its server a moment ago and is about to connect again, or NULL. */
static const struct registry_host *find_reconnecting(const struct server_state *s)
{
    const struct registry_host *h;

    for (size_t i = 0; store_is_writer(s->store) && (h = registry_host_each(s->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && presence_is_reconnecting(s->presences, h->id))
            return h;
    }
    return NULL;
}

bool sessions_await_host(const struct server_state *s)
{
    return find_reconnecting(s) != NULL;
}

/* Returns the name of a host that may be serving without a session, or nothing. */
static struct str find_cut_off(const struct server_state *s)
{
    const struct registry_host *h;

    for (size_t i = 0; store_is_writer(s->store) && (h = registry_host_each(s->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && presence_away_ms(s->presences, h->id) >= 0 &&
            presence_of(s->presences, h->id) < PRESENCE_WITHDRAWN &&
            !presence_has_stopped(s->presences, h->id))
            return h->name;
    }
    return STR_NONE;
}

/* Returns false while the barrier has to wait. `late` gets a host that lacks the publication. */
static bool is_passed(const struct server_state *s, struct barrier *b, struct str *late)
{
    bool awaits = false;
    const struct registry_host *away;

    if (!b->is_stored) {
        if (store_seq(s->store) < b->store_seq)
            return false;
        b->is_stored = true;
        b->publication = s->sessions->publication + publish_is_pending(s->publish);
    }
    if (s->sessions->publication < b->publication)
        return false;
    for (const struct session *x = NULL; (x = session_each(s, x));) {
        bool is_stuck = x->seq_sent != x->seq_acked && loop_now_ms(s->loop) - x->pushed_ms > ACK_MS;

        if (x->is_leaving || session_is_synced(x) || x->publication_acked >= b->publication)
            continue;
        *late = str_from(x->host_name);
        if (!is_stuck && !x->nack)
            return false;
    }
    SERVER_MODULES_ASK(awaits, awaits, s, b->publication, late);
    if (awaits)
        return false;
    away = find_reconnecting(s);
    if (away)
        *late = away->name;
    return !away;
}

static void drop_barrier(struct peer_request *r)
{
    struct barrier *b = r->user;

    list_remove(&b->link);
    mem_free(b);
}

static void answer_barrier(const struct server_state *s, struct peer_request *r, struct str late)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    buf_printf(&text, "%.*s\n%.*s", STR_ARG(late), STR_ARG(find_cut_off(s)));
    peer_answer(r, buf_str(&text));
    buf_done(&text);
}

static void advance_barrier(const struct server_state *s, struct barrier *b)
{
    struct peer_request *r = b->request;
    struct str late = STR_NONE;
    bool has_passed = is_passed(s, b, &late);
    struct err err;

    if (!has_passed && loop_now_ms(s->loop) < b->end_ms && !store_is_stale(s->store))
        return;
    drop_barrier(r);
    if (has_passed || late.n > 0) {
        answer_barrier(s, r, late);
    } else {
        (void)err_set(&err, ERR_IO, "this server does not have the change");
        peer_refuse(r, &err);
    }
}

/* The body is a place in the store. The answer has two lines, which may be empty: a host that is
 * late, and one that is cut off. */
static void on_barrier(struct peer_request *r)
{
    struct propagation *p = r->owner;
    struct barrier *b;
    struct err err;
    int64_t seq;

    if (!str_int(r->body, 0, INT64_MAX, &seq)) {
        (void)err_set(&err, ERR_INVALID, "the request is not a number");
        peer_refuse(r, &err);
        return;
    }
    b = MEM_NEW(struct barrier);
    b->request = r;
    b->store_seq = seq;
    b->end_ms = loop_now_ms(p->server->loop) + BARRIER_MS;
    r->user = b;
    r->on_gone = drop_barrier;
    list_push(&p->barriers, &b->link);
    task_wake(&p->task, 1);
}

/* ---- the round, on the agent's server ---- */

static void end_round(void *arg, const struct peer_answer *answers, size_t count)
{
    struct propagation *p = arg;
    struct str late = STR_NONE, away = STR_NONE;
    bool is_partial = false;

    for (size_t i = 0; i < count; i++) {
        struct str second = answers[i].body, first;

        is_partial |= answers[i].err != NULL;
        if (answers[i].err || !str_cut(&second, '\n', &first))
            continue;
        late = first.n ? first : late;
        away = second.n ? second : away;
    }
    for (struct session *x = NULL; (x = session_each(p->server, x));) {
        struct json_writer w;
        struct buf b;

        if (x->propagation.in_round == 0)
            continue;
        buf_init(&b, 4096);
        w = message_begin(&b, MESSAGE_PROPAGATION);
        json_uint(&w, "number", x->propagation.in_round);
        json_str_if(&w, "late", late);
        json_str_if(&w, "away", away);
        json_flag(&w, "partial", is_partial);
        json_end(&w);
        session_send_aside(x, &b);
        x->propagation.in_round = 0;
    }
    p->round = NULL;
    propagation_resume(p);
}

static void begin_round(struct propagation *p)
{
    const struct server_state *s = p->server;
    char seq[STR_UINT_MAX];
    const struct peer_question q = {.route = ROUTE,
                                    .body = str_of_uint((uint64_t)store_seq(s->store), seq),
                                    .timeout_ms = BARRIER_MS + PEERS_ASK_MS};
    bool has_any = false;

    p->is_asked = false;
    for (struct session *x = NULL; (x = session_each(s, x));) {
        if (x->propagation.asked == 0)
            continue;
        if (x->unstored.services.n > 0) {
            p->is_asked = true;
            continue;
        }
        x->propagation.in_round = x->propagation.asked;
        x->propagation.asked = 0;
        has_any = true;
    }
    if (has_any)
        p->round = peers_ask_all(s->peers, &q, end_round, p);
}

static void run(struct task *t, unsigned notes)
{
    struct propagation *p = CONTAINER(t, struct propagation, task);

    (void)notes; /* there is one */
    for (struct list_node *at = p->barriers.next, *next; at != &p->barriers; at = next) {
        next = at->next;
        advance_barrier(p->server, CONTAINER(at, struct barrier, link));
    }
    if (p->is_asked && !p->round)
        begin_round(p);
    if (!list_is_empty(&p->barriers))
        timer_in(&p->timer, POLL_MS);
}

void propagation_resume(struct propagation *p)
{
    if (p->is_asked && !p->round && p->timer.at_ms == 0)
        timer_in(&p->timer, POLL_MS);
}

void propagation_request(struct session *x, const struct node *msg)
{
    struct propagation *p = &x->server->sessions->propagation;

    p->is_asked |= str_uint(node_text(msg, "number"), 1, UINT64_MAX, &x->propagation.asked);
    propagation_resume(p);
}

void propagation_init(struct propagation *p, struct server_state *s)
{
    p->server = s;
    list_init(&p->barriers);
    task_init(&p->task, s->loop, run);
    timer_init(&p->timer, &p->task, 1);
    p->route = (struct peer_route){.name = ROUTE, .run = on_barrier, .owner = p};
    peers_add_route(s->peers, &p->route);
}

void propagation_done(struct propagation *p)
{
    peers_cancel(p->round);
    peers_remove_route(&p->route);
    timer_stop(&p->timer);
    task_forget(&p->task);
}
