#include "cmd/server/session/steering.h"

#include "cmd/server/session/placement.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/os/log.h"
#include "pki/token.h"
#include "store/store.h"

#define TICK_MS       500
#define CLOSED_A_TICK 250u
#define MOVED_A_TICK  25u
#define ASK_AGAIN_MS  600000 /* an agent that came back may reach no other server */
#define RESIGN_MS     60000
#define MESSAGE_BYTES (2 * (size_t)TOKEN_MAX)

struct steering {
    struct server_state *server;
    struct steering_options options;
    struct session_handler handler;
    struct store_observer observer;
    struct task task;
    struct timer tick;
    struct placement placement;
    uint64_t told; /* a hash of the addresses that the agents know */
    bool is_closed, is_removed, has_resigned;
    struct map asked; /* a set of the ids of hosts that were asked to move */
    int64_t asked_until_ms;
    size_t surplus; /* sessions that are still to be passed on */
    struct problem *cut_off, *no_port;
};

/* ---- addresses ---- */

static void send_servers(void *arg, struct session *x)
{
    const struct server_state *s = ((const struct steering *)arg)->server;
    const struct peers *peers = s->peers;
    struct str addresses[TOKEN_ENDPOINTS_MAX];
    struct json_writer w;
    struct buf b;

    if (x->report.row.has_moved && hold_is_on(s)) /* the agent must not forget the later servers */
        return;
    buf_init(&b, MESSAGE_BYTES + 2 * s->store_addresses.n);
    w = message_begin(&b, MESSAGE_SERVERS);
    json_strs(&w, "addresses", addresses,
              peers_addresses(peers, str_from(x->host_id), addresses, COUNT(addresses)));
    json_flag(&w, "several", peers_count(peers) > 1);
    if (session_is_synced(x))
        session_write_store_seq(x, &w);
    if (s->knows_store_addresses) {
        json_array(&w, "store");
        for (struct str rest = s->store_addresses, one; str_next(&rest, ',', &one);)
            json_str(&w, NULL, one);
        json_end(&w);
    }
    json_end(&w);
    session_send_aside(x, &b);
}

static uint64_t hash_addresses(const struct server_state *s)
{
    const struct peers *peers = s->peers;
    uint64_t sum = xxh64(s->store_addresses, 0);

    for (size_t i = 0; i < peers_count(peers); i++)
        sum += xxh64(peers_at(peers, i)->advertise, 0);
    return sum;
}

static void tell_addresses(struct steering *g)
{
    uint64_t now = hash_addresses(g->server);

    for (struct session *x = NULL; now != g->told && (x = session_each(g->server, x));)
        send_servers(g, x);
    g->told = now;
}

/* ---- moving sessions ---- */

/* Returns false if the agent was asked before. */
static bool ask_to_move(struct steering *g, struct session *x, const struct peer_server *to)
{
    struct str rest = to ? to->advertise : STR_NONE, address = STR_NONE;
    struct json_writer w;
    struct buf b;

    if (map_put(&g->asked, str_from(x->host_id), g))
        return false;
    (void)str_next(&rest, ',', &address);
    buf_init(&b, MESSAGE_BYTES);
    w = message_begin(&b, MESSAGE_MOVE);
    json_str_if(&w, "to", str_trim(address));
    json_end(&w);
    session_send_aside(x, &b);
    return true;
}

static void forget_asked(struct steering *g)
{
    map_done(&g->asked);
    map_init(&g->asked);
    g->asked_until_ms = loop_now_ms(g->server->loop) + ASK_AGAIN_MS;
}

static void pass_on(struct steering *g, const struct peer_server *to)
{
    size_t left = MIN(g->surplus, MOVED_A_TICK);

    g->surplus -= left;
    if (g->asked_until_ms <= loop_now_ms(g->server->loop))
        forget_asked(g);
    for (struct session *x = NULL; left > 0 && (x = session_each(g->server, x));)
        left -= ask_to_move(g, x, to);
}

/* An agent that does not follow the request loses its session at the next tick. */
static void send_away(struct steering *g)
{
    struct session *x = g->server->sessions->first, *next;

    for (size_t left = CLOSED_A_TICK; x && left > 0; x = next, left--) {
        next = x->next;
        if (!x->said_hello || !ask_to_move(g, x, NULL))
            session_close(x, "this server is cut off");
    }
}

/* ---- the port ---- */

static void set_closed(struct steering *g, bool closes)
{
    struct err err;

    if (closes == g->is_closed)
        return;
    if (g->options.set_port(g->options.arg, !closes, &err)) {
        problem_raise(&g->no_port, PROBLEM_SERVER_CUT_OFF,
                      "server %s cannot accept agents again: %s", g->server->name, err.text);
        return;
    }
    problem_clear(&g->no_port);
    g->is_closed = closes;
    forget_asked(g);
    if (closes)
        log_warn("this server is cut off, and sends its agents to the others");
    else
        log_info("this server accepts agents again");
}

static void report(struct steering *g, const struct placement_verdict *v)
{
    const struct server_state *s = g->server;

    if (!v->closes || peers_is_twin(s->peers))
        problem_clear(&g->cut_off);
    else if (store_is_stale(s->store))
        problem_raise(&g->cut_off, PROBLEM_SERVER_CUT_OFF,
                      "server %s accepts no agents, because its copy is stale: solve its problem "
                      "with etcd",
                      s->name);
    else
        problem_raise(&g->cut_off, PROBLEM_SERVER_CUT_OFF,
                      "server %s does not reach the writer, and accepts no agents: check the "
                      "network between them",
                      s->name);
}

static struct placement_verdict judge(struct steering *g, struct peer_status *own)
{
    const struct server_state *s = g->server;
    const struct peer_server *servers[PEERS_MAX];
    const struct placement_facts facts = {.now_ms = loop_now_ms(s->loop),
                                          .servers = servers,
                                          .count = peers_count(s->peers),
                                          .reaches_writer = peers_reach_writer(s->peers)};

    *own = peers_at(s->peers, 0)->status;
    own->sessions = sessions_count(s) + s->agentless.count;
    sessions_note_oldest(s, own);
    own->is_stale = store_is_stale(s->store);
    peers_set_status(s->peers, own);
    for (size_t i = 0; i < facts.count; i++)
        servers[i] = peers_at(s->peers, i);
    return placement_decide(&g->placement, &facts);
}

/* A server whose links are repaired ends its rest, since the next writer may have to resign too. */
static void follow_fitness(struct steering *g, const struct placement_verdict *v)
{
    if (v->resigns) {
        log_warn("other servers do not reach the writer, so it resigns");
        store_resign(g->server->store, RESIGN_MS);
        g->has_resigned = true;
    } else if (g->has_resigned && v->is_fit) {
        store_resign(g->server->store, 0);
        g->has_resigned = false;
    }
}

static void tick(struct task *t, unsigned notes)
{
    struct steering *g = CONTAINER(t, struct steering, task);
    struct server_state *s = g->server;
    struct peer_status own;
    const struct placement_verdict v = judge(g, &own);
    const bool is_superseded =
        hold_follow_successor(&s->sessions->hold) || g->options.is_superseded(g->options.arg);

    (void)notes;
    tell_addresses(g);
    set_closed(g, v.closes || is_superseded);
    report(g, &v);
    own.is_cut_off = v.is_cut_off || g->is_closed;
    own.is_well = !own.is_cut_off && peers_reach_writer(s->peers);
    own.is_starting = !hold_has_started(s);
    peers_set_status(s->peers, &own);
    if (v.surplus > 0 || !v.best)
        g->surplus = v.surplus;
    if (g->is_closed)
        send_away(g);
    else if (g->surplus > 0)
        pass_on(g, v.best);
    follow_fitness(g, &v);
    if (g->is_removed) /* a tick late, so that the response to the removal gets out */
        loop_stop(s->loop);
    g->is_removed = peers_is_removed(s->peers);
    if (store_is_shared(s->store) || g->is_closed)
        timer_in(&g->tick, TICK_MS);
}

static void on_role(struct store_observer *o)
{
    struct steering *g = CONTAINER(o, struct steering, observer);

    if (!g->tick.at_ms)
        timer_in(&g->tick, 0);
}

struct steering *steering_new(struct server_state *s, const struct steering_options *o)
{
    struct steering *g = MEM_NEW(struct steering);

    g->server = s;
    g->options = *o;
    g->told = hash_addresses(s);
    map_init(&g->asked);
    g->handler = (struct session_handler){.on_welcome = send_servers, .arg = g};
    sessions_add_handler(s, &g->handler);
    store_observe(s->store, &g->observer, on_role);
    task_init(&g->task, s->loop, tick);
    timer_init(&g->tick, &g->task, 1);
    timer_in(&g->tick, o->is_superseded(o->arg) ? 0 : TICK_MS);
    return g;
}

void steering_free(struct steering *g)
{
    if (!g)
        return;
    problem_clear(&g->cut_off);
    problem_clear(&g->no_port);
    list_remove(&g->handler.link);
    store_unobserve(&g->observer);
    timer_stop(&g->tick);
    task_forget(&g->task);
    map_done(&g->asked);
    mem_free(g);
}
