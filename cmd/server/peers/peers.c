/* The list of servers: those with a row in the store, and those with a lease in etcd. */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"
#include "pki/token.h"
#include "proxy/wire/tls.h"

/* ---- reading the list ---- */

size_t peers_count(const struct peers *p)
{
    return p->count;
}

const struct peer_server *peers_at(const struct peers *p, size_t index)
{
    return &p->all[index]->server;
}

static struct peer *find_among(struct peer *const *all, size_t count, struct str id)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(all[i]->server.id, id))
            return all[i];
    }
    return NULL;
}

struct peer *peer_of(const struct peers *p, struct str id)
{
    return find_among(p->all, p->count, id);
}

const struct peer_server *peers_find(const struct peers *p, struct str id)
{
    const struct peer *x = peer_of(p, id);

    return x ? &x->server : NULL;
}

struct peer *peer_writer(const struct peers *p)
{
    const struct store_server *writer = store_writer(p->server->store);

    if (store_is_writer(p->server->store))
        return p->all[0];
    return writer && !writer->is_self ? peer_of(p, str_from(writer->id)) : NULL;
}

bool peers_reach_writer(const struct peers *p)
{
    const struct peer *x = peer_writer(p);

    return x && x->server.is_reachable;
}

struct str peer_address_at(const struct peer_server *s, size_t index)
{
    struct str rest = s->advertise, one = STR_NONE;

    for (size_t i = 0; i <= index; i++) {
        if (!str_next(&rest, ',', &one))
            return STR_NONE;
    }
    return str_trim(one);
}

/* Rendezvous hashing: a server that comes or goes leaves the order of the others as it is. */
static void rank_servers(const struct peers *p, struct str host_id, const struct peer_server **out)
{
    uint64_t seed = xxh64(host_id, 0);

    for (size_t i = 0; i < p->count; i++) {
        const struct peer_server *s = peers_at(p, i);
        size_t at = i;

        for (; host_id.n && at > 0 && xxh64(out[at - 1]->id, seed) < xxh64(s->id, seed); at--)
            out[at] = out[at - 1];
        out[at] = s;
    }
}

size_t peers_addresses(const struct peers *p, struct str host_id, struct str *out, size_t max)
{
    const struct peer_server *ranked[PEERS_MAX];
    size_t count = 0;

    rank_servers(p, host_id, ranked);
    for (size_t round = 0; round < TOKEN_ENDPOINTS_MAX; round++) {
        for (size_t i = 0; i < p->count && count < max; i++) {
            struct str one = peer_address_at(ranked[i], round);

            if (one.n > 0 && !str_is_listed(out, count, one))
                out[count++] = one;
        }
    }
    return count;
}

struct str peers_identity(const struct peers *p, struct arena *a)
{
    struct buf uri;
    struct str text;

    buf_init(&uri, 4096);
    identity_server(&uri, str_from(p->server->settings.trust_domain));
    text = arena_str(a, buf_str(&uri));
    buf_done(&uri);
    return text;
}

/* ---- keeping the list ---- */

static struct peer *peer_new(struct peers *p)
{
    struct peer *x = MEM_NEW(struct peer);

    x->peers = p;
    list_init(&x->sent);
    list_init(&x->link);
    return x;
}

static void reap_peer(struct reap *reap)
{
    struct peer *x = CONTAINER(reap, struct peer, reap);

    mem_free(x->former_name);
    mem_free(x);
}

static void peer_free(struct peer *x)
{
    outbound_close(x, "it is no server of this mesh any more");
    advertised_forget(x);
    list_remove(&x->link);
    loop_reap(x->peers->server->loop, &x->reap, reap_peer);
}

static void peer_retire(struct peer *x)
{
    advertised_forget(x);
    x->former_name = str_dup(x->server.name);
    x->server = (struct peer_server){.name = str_from(x->former_name)};
    list_push(&x->peers->leaving, &x->link);
    if (list_is_empty(&x->sent) || !store_is_shared(x->peers->server->store))
        peer_free(x);
}

/* Every call ends by its timeout, if not before. */
static void free_leaving(struct peers *p, bool waits)
{
    for (struct list_node *n = p->leaving.next, *next; n != &p->leaving; n = next) {
        struct peer *x = CONTAINER(n, struct peer, link);

        next = n->next;
        if (!waits || list_is_empty(&x->sent))
            peer_free(x);
    }
}

static void reap_names(struct reap *reap)
{
    struct peer_names *names = CONTAINER(reap, struct peer_names, reap);

    arena_done(&names->arena);
    mem_free(names);
}

/* The list that is being replaced. */
struct former {
    struct peer *all[PEERS_MAX];
    size_t count;
};

/* A server that was listed before keeps its connection. */
static struct peer *add_server(struct peers *p, const struct former *former, struct str id)
{
    const struct server_row *row = map_get(&p->rows, id);
    struct peer *x = peer_of(p, id);

    if (x || (row && row->is_removed) || p->count == PEERS_MAX)
        return x;
    x = find_among(former->all + 1, former->count - 1, id);
    if (!x)
        x = peer_new(p);
    x->server.id = arena_str(&p->names->arena, id);
    x->server.name = row ? row->name : STR_NONE;
    x->server.version = row ? row->version : STR_NONE;
    x->server.advertise = row ? row->advertise : STR_NONE;
    x->server.link = row ? arena_str(&p->names->arena, row->link) : STR_NONE;
    x->server.enlisted_ms = row ? row->enlisted_ms : 0;
    x->server.is_live = x->server.is_writer = false;
    p->all[p->count++] = x;
    return x;
}

static void add_live_servers(struct peers *p, const struct former *former)
{
    const struct store_server *live;
    size_t count = store_servers(p->server->store, &live);
    struct arena *a = &p->names->arena;

    for (size_t i = 0; i < count; i++) {
        struct peer *x = add_server(p, former, str_from(live[i].id));

        if (!x)
            continue;
        x->server.is_live = true;
        if (x->server.is_self) {
            p->is_contested = live[i].is_contested;
            p->is_twin = live[i].is_twin;
            continue;
        }
        x->server.is_writer = live[i].is_writer;
        x->server.is_resting = live[i].is_resting;
        x->server.is_alone = live[i].is_alone;
        x->server.name = arena_str(a, str_from(live[i].name));
        x->server.version = arena_str(a, str_from(live[i].version));
        x->server.link = arena_str(a, str_from(live[i].address));
    }
}

static void describe_self(struct peers *p)
{
    const struct server_state *s = p->server;
    struct peer_server *self = &p->all[0]->server;
    bool is_shared = store_is_shared(s->store);
    const struct server_row *row = map_get(&p->rows, str_from(store_server_id(s->store)));

    self->id =
        arena_str(&p->names->arena, is_shared ? str_from(store_server_id(s->store)) : STR("self"));
    self->name = str_from(s->name);
    self->version = STR(WEFT_VERSION);
    self->advertise = str_from(s->settings.advertise);
    self->link = str_from(server_link_address(&s->settings, &p->names->arena));
    self->enlisted_ms = row ? row->enlisted_ms : 0;
    self->is_self = self->is_reachable = true;
    self->is_writer = store_is_writer(s->store);
    self->is_live = !is_shared;
}

static void read_rows(struct peers *p)
{
    struct server_row *rows;
    struct err err;
    size_t count = 0;

    map_done(&p->rows);
    map_init(&p->rows);
    if (server_row_list(p->server->store, &p->names->arena, &rows, &count, &err))
        log_error("only live servers are known: %s", err.text);
    for (size_t i = 0; i < count; i++)
        (void)map_put(&p->rows, rows[i].id, &rows[i]);
}

static void refresh_list(struct peers *p)
{
    struct former former = {.count = p->count};
    const struct map_entry *e;

    memcpy(former.all, p->all, sizeof(former.all));
    if (p->names)
        loop_reap(p->server->loop, &p->names->reap, reap_names);
    p->names = MEM_NEW(struct peer_names);
    arena_init(&p->names->arena);
    p->count = 1;
    p->is_contested = p->is_twin = false;
    read_rows(p);
    describe_self(p);
    for (size_t i = 0; store_is_shared(p->server->store) && (e = map_each(&p->rows, &i));)
        (void)add_server(p, &former, e->key);
    add_live_servers(p, &former);
    for (size_t i = 1; i < former.count; i++) {
        if (peer_of(p, former.all[i]->server.id) != former.all[i])
            peer_retire(former.all[i]);
    }
}

static void keep_port(struct peers *p)
{
    struct err err;

    if (!store_is_shared(p->server->store)) {
        inbound_close(p);
        problem_clear(&p->port_problem);
    } else if (p->port || inbound_listen(p, &err) == 0) {
        problem_clear(&p->port_problem);
    } else {
        if (!p->port_problem)
            log_error("other servers cannot reach this one, trying again: %s", err.text);
        problem_raise(&p->port_problem, PROBLEM_LINK_PORT,
                      "other servers cannot reach server %s: %s (link_listen in server.ini)",
                      p->server->name, err.text);
    }
}

bool peers_is_removed(const struct peers *p)
{
    const struct server_row *row = map_get(&p->rows, p->all[0]->server.id);

    return row && row->is_removed;
}

bool peers_is_twin(const struct peers *p)
{
    return p->is_twin;
}

static void refresh(struct peers *p)
{
    refresh_list(p);
    keep_port(p);
    for (size_t i = 1; i < p->count; i++)
        outbound_dial(p->all[i]);
    if (store_is_shared(p->server->store) && !p->tick.at_ms)
        timer_in(&p->tick, PEERS_TICK_MS);
    enlist_step(p);
    task_wake(&p->task, PEERS_SEND);
}

/* ---- beats ---- */

void peers_set_status(struct peers *p, const struct peer_status *status)
{
    p->all[0]->server.status = *status;
}

void peers_send_beat(struct peers *p, struct channel *c)
{
    const struct peer_status *own = &p->all[0]->server.status;
    struct buf b;
    struct json_writer w = channel_begin(&b, "beat");

    json_uint(&w, "sessions", own->sessions);
    json_uint(&w, "links", own->links);
    json_uint(&w, "callers", own->callers);
    json_int(&w, "seq", store_seq(p->server->store));
    json_cstr(&w, "oldestAgent", own->oldest_agent);
    json_cstr(&w, "oldestAgentHost", own->oldest_agent_host);
    json_flag(&w, "deaf", c->silent_ticks > TICKS_DOUBT);
    json_flag(&w, "stale", own->is_stale);
    json_flag(&w, "cutOff", own->is_cut_off);
    json_flag(&w, "well", own->is_well);
    json_flag(&w, "starting", own->is_starting);
    json_bool(&w, "gatewayApi", true); /* for servers of release 0.8.0 */
    channel_send(c, &w, channel_padding(c));
}

static void count_callers(struct peers *p)
{
    struct peer_status *own = &p->all[0]->server.status;

    own->links = own->callers = 0;
    for (size_t i = 1; i < p->count; i++) {
        struct peer *x = p->all[i];
        bool is_heard = inbound_hears(p, x->server.id);

        x->unheard_ticks = x->server.is_live && !is_heard ? x->unheard_ticks + 1 : 0;
        x->server.is_silent = !outbound_is_ready(x);
        own->callers += x->server.is_live && is_heard;
        own->links += x->server.is_live && is_heard && outbound_is_ready(x);
    }
    store_set_reached(p->server->store, own->callers > 0);
    store_set_linked(p->server->store, own->links > 0);
}

void peers_problems(const struct peers *p, struct problems *out)
{
    const struct peer_server *self = &p->all[0]->server;

    for (size_t i = 1; i < p->count; i++) {
        const struct peer *x = p->all[i];

        advertised_problems(x, out);
        /* Without etcd, leases do not end, so nothing shows that the other one runs. */
        if (x->server.is_reachable && x->unheard_ticks > TICKS_UNHEARD &&
            !store_is_stale(p->server->store))
            problems_add(
                out, PROBLEM_SERVER_UNREACHABLE,
                "server %.*s runs, but does not reach server %.*s at %.*s: open that port "
                "between the servers, check the MTU, or correct link_advertise in server.ini",
                STR_ARG(x->server.name), STR_ARG(self->name), STR_ARG(self->link));
    }
}

static void tick(struct peers *p)
{
    free_leaving(p, store_is_shared(p->server->store));
    if (!store_is_shared(p->server->store))
        return;
    timer_in(&p->tick, PEERS_TICK_MS);
    keep_port(p);
    inbound_tick(p);
    count_callers(p);
    for (size_t i = 1; i < p->count; i++) {
        outbound_tick(p->all[i]);
        advertised_tick(p->all[i]);
    }
    enlist_step(p);
}

static void run(struct task *t, unsigned notes)
{
    struct peers *p = CONTAINER(t, struct peers, task);

    if (notes & PEERS_REFRESH)
        refresh(p);
    if (notes & PEERS_TICK)
        tick(p);
    calls_send(p);
}

static void on_role(struct store_observer *o)
{
    refresh(CONTAINER(o, struct peers, observer));
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    refresh_list(arg);
    task_wake(&((struct peers *)arg)->task, PEERS_REFRESH);
}

int peers_certify(struct peers *p, struct err *err)
{
    return p->dial_tls ? inbound_certify(p, err) : 0;
}

struct peers *peers_new(struct server_state *s)
{
    struct peers *p = MEM_NEW(struct peers);
    struct err err;

    p->server = s;
    p->all[p->count++] = peer_new(p);
    map_init(&p->rows);
    list_init(&p->routes);
    list_init(&p->queued);
    list_init(&p->held);
    list_init(&p->gatherings);
    list_init(&p->inbound);
    list_init(&p->leaving);
    task_init(&p->task, s->loop, run);
    timer_init(&p->tick, &p->task, PEERS_TICK);
    store_observe(s->store, &p->observer, on_role);
    /* Only a watch of the past can fail. */
    p->watch = store_watch_open(s->store, STR(SERVER_ROWS_PREFIX), 0, on_rows, p, &err);
    enlist_init(p);
    refresh_list(p);
    task_wake(&p->task, PEERS_REFRESH);
    return p;
}

void peers_stop_answering(struct peers *p)
{
    inbound_close(p);
    calls_abandon_own(p);
}

static void cancel_all(struct list_node *calls)
{
    while (!list_is_empty(calls))
        peers_cancel(CONTAINER(calls->next, struct peer_call, link));
}

void peers_free(struct peers *p)
{
    if (!p)
        return;
    inbound_close(p);
    cancel_all(&p->gatherings);
    for (size_t i = 0; i < p->count; i++)
        peer_free(p->all[i]);
    free_leaving(p, false);
    cancel_all(&p->queued);
    cancel_all(&p->held);
    while (!list_is_empty(&p->routes))
        list_remove(p->routes.next);
    problem_clear(&p->port_problem);
    store_watch_close(p->watch);
    store_unobserve(&p->observer);
    timer_stop(&p->tick);
    task_forget(&p->task);
    tls_context_unref(p->dial_tls);
    map_done(&p->rows);
    loop_reap(p->server->loop, &p->names->reap, reap_names);
    mem_free(p);
}
