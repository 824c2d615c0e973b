#include "cmd/modules/gossip/server/gossip_servers.h"

#include "cmd/server/peers/peers.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

#define ROUTE_ZONES "gossip.zones"
#define ROUTE_NEWS  "gossip.news"

/* The last answers of the other servers. */
struct poll {
    struct arena arena;
    struct {
        struct str server;
        int64_t seq;
        struct node *zones;
    } answers[PEERS_MAX];
    size_t count;
};

struct gossip_servers {
    struct server_state *server;
    struct gossip_servers_options options;
    struct peer_route zones_route, news_route;
    struct task task;
    struct timer timer;
    struct peer_call *call;
    bool is_on;
    struct poll last;
};

/* ---- polls ---- */

static void answer_zones(struct peer_request *r)
{
    const struct gossip_servers *g = r->owner;
    struct json_writer w;
    struct buf b;

    buf_init(&b, PEERS_BODY_BYTES);
    w = json_writer(&b);
    json_object(&w, NULL);
    g->options.write_zones(g->options.arg, &w);
    json_end(&w);
    peer_answer(r, buf_str(&b));
    buf_done(&b);
}

static const struct node *first_seed(const struct node *zone)
{
    const struct node *seeds = node_get(zone, STR("seeds"));

    return seeds ? seeds->first : NULL;
}

static bool had_seed(const struct poll *p, struct str zone, struct str address)
{
    for (size_t i = 0; i < p->count; i++) {
        for (const struct node *n = first_seed(node_get(p->answers[i].zones, zone)); n;
             n = n->next) {
            if (str_eq(n->text, address))
                return true;
        }
    }
    return false;
}

static void on_polled(void *arg, const struct peer_answer *answers, size_t count)
{
    struct gossip_servers *g = arg;
    struct poll before = g->last, *p = &g->last;
    struct err ignored; /* it counts as silence */

    g->call = NULL;
    arena_init(&p->arena);
    p->count = 0;
    for (size_t i = 0; i < count && p->count < PEERS_MAX; i++) {
        if (answers[i].err || json_read(arena_str(&p->arena, answers[i].body), &p->arena,
                                        &p->answers[p->count].zones, &ignored))
            continue;
        p->answers[p->count].server = arena_str(&p->arena, answers[i].server);
        p->answers[p->count++].seq = answers[i].seq;
    }
    for (size_t i = 0; i < p->count; i++) {
        for (const struct node *zone = p->answers[i].zones->first; zone; zone = zone->next) {
            const struct node *seed = first_seed(zone);

            if (seed && !had_seed(&before, zone->key, seed->text))
                g->options.on_seeds(g->options.arg, zone->key);
        }
    }
    arena_done(&before.arena);
}

static void run(struct task *t, unsigned notes)
{
    struct gossip_servers *g = CONTAINER(t, struct gossip_servers, task);
    const struct peer_question q = {.route = ROUTE_ZONES, .skips_self = true};

    (void)notes;
    if (!g->is_on)
        return;
    timer_in(&g->timer, GOSSIP_POLL_MS);
    if (peers_count(g->server->peers) == 1)
        g->last.count = 0;
    else if (!g->call)
        g->call = peers_ask_all(g->server->peers, &q, on_polled, g);
}

void gossip_servers_enable(struct gossip_servers *g, bool is_on)
{
    if (is_on && !g->is_on)
        timer_in(&g->timer, 0);
    g->is_on = is_on;
}

struct str gossip_servers_behind(const struct gossip_servers *g, int64_t seq)
{
    const struct peers *peers = g->server->peers;

    for (size_t i = 0; i < peers_count(peers); i++) {
        const struct peer_server *server = peers_at(peers, i);
        bool is_behind = !server->is_self && server->is_live;

        for (size_t k = 0; is_behind && k < g->last.count; k++)
            is_behind =
                !str_eq(g->last.answers[k].server, server->id) || g->last.answers[k].seq < seq;
        if (is_behind)
            return server->name;
    }
    return STR_NONE;
}

size_t gossip_servers_hosts(const struct gossip_servers *g, struct str zone)
{
    uint64_t sum = 0, hosts;

    for (size_t i = 0; i < g->last.count; i++) {
        const struct node *n = node_get(g->last.answers[i].zones, zone);

        if (n && str_uint(node_text(n, "hosts"), 0, UINT32_MAX, &hosts))
            sum += hosts;
    }
    return (size_t)sum;
}

size_t gossip_servers_write_seeds(const struct gossip_servers *g, struct str zone, size_t most,
                                  struct json_writer *w)
{
    size_t written = 0;

    for (size_t i = 0; i < g->last.count; i++) {
        const struct node *n = first_seed(node_get(g->last.answers[i].zones, zone));

        for (; n && written < most; n = n->next, written++)
            json_str(w, NULL, n->text);
    }
    return written;
}

/* ---- news ---- */

static void take_news(struct peer_request *r)
{
    const struct gossip_servers *g = r->owner;
    struct node *root;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (json_read(r->body, &a, &root, &err) == 0) {
        const struct node *hosts = node_get(root, STR("hosts"));

        for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next)
            (node_is_true(root, "alive") ? g->options.on_alive : g->options.on_away)(
                g->options.arg, node_text(root, "zone"), n->text);
        peer_answer(r, STR_NONE);
    } else {
        peer_refuse(r, &err);
    }
    arena_done(&a);
}

/* News that is lost is not sent again: the host's session ends by its own timeout. */
void gossip_servers_send(struct gossip_servers *g, struct str zone, bool are_alive,
                         const struct str *host_ids, size_t count)
{
    struct peers *peers = g->server->peers;
    struct json_writer w;
    struct buf b;

    if (count == 0 || peers_count(peers) == 1)
        return;
    buf_init(&b, PEERS_BODY_BYTES);
    w = json_writer(&b);
    json_object(&w, NULL);
    json_str(&w, "zone", zone);
    json_bool(&w, "alive", are_alive);
    json_strs(&w, "hosts", host_ids, count);
    json_end(&w);
    for (size_t i = 1; i < peers_count(peers); i++) {
        const struct peer_question q = {.route = ROUTE_NEWS, .body = buf_str(&b)};

        if (peers_at(peers, i)->is_reachable)
            (void)peers_call(peers, peers_at(peers, i)->id, &q, NULL, NULL);
    }
    buf_done(&b);
}

/* ---- start and stop ---- */

struct gossip_servers *gossip_servers_new(struct server_state *s,
                                          const struct gossip_servers_options *o)
{
    struct gossip_servers *g = MEM_NEW(struct gossip_servers);

    g->server = s;
    g->options = *o;
    g->zones_route = (struct peer_route){.name = ROUTE_ZONES, .run = answer_zones, .owner = g};
    g->news_route = (struct peer_route){.name = ROUTE_NEWS, .run = take_news, .owner = g};
    peers_add_route(s->peers, &g->zones_route);
    peers_add_route(s->peers, &g->news_route);
    arena_init(&g->last.arena);
    task_init(&g->task, s->loop, run);
    timer_init(&g->timer, &g->task, 1);
    return g;
}

void gossip_servers_free(struct gossip_servers *g)
{
    peers_cancel(g->call);
    peers_remove_route(&g->zones_route);
    peers_remove_route(&g->news_route);
    timer_stop(&g->timer);
    task_forget(&g->task);
    arena_done(&g->last.arena);
    mem_free(g);
}
