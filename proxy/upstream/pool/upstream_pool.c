#include <inttypes.h>
#include <stddef.h>
#include <string.h>

#include "mesh/base/buf.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "pki/creds.h"
#include "proxy/upstream/hold.h"
#include "proxy/upstream/upstream_parts.h"

/* ---- pools that were asked for ---- */

#define MEMOS 64u

static struct pool_memo *memo_of(struct worker *w, const struct upstream_target *t)
{
    uintptr_t place =
        (uintptr_t)(t->endpoint ? (const void *)t->endpoint : t->cluster) / _Alignof(max_align_t);

    if (!upstream_slot(w)->pool_memos)
        upstream_slot(w)->pool_memos = mem_array(MEMOS, sizeof(*upstream_slot(w)->pool_memos));
    return &upstream_slot(w)->pool_memos[(place ^ place / MEMOS) % MEMOS];
}

struct pool *pool_recall(struct worker *w, const struct upstream_target *t)
{
    const struct pool_memo *m = memo_of(w, t);
    bool is_same = m->cluster == t->cluster && m->endpoint == t->endpoint &&
                   m->protocol == t->protocol && m->identity.p == t->identity.p &&
                   m->identity.n == t->identity.n && addr_eq(&m->addr, &t->addr) &&
                   addr_eq(&m->shown, &t->shown);

    return is_same && !t->client_id && !t->may_be_tcp ? m->pool : NULL;
}

/* Does the pool depend on the client's connection, or on the host that it asked for? */
static bool is_particular(const struct upstream_target *t)
{
    const struct cluster *c = t->cluster;

    return c->keeps_clients_apart || t->client_id || t->may_be_tcp || transport_has_header(t) ||
           (c->origination && (c->origination->sni.n == 0 || c->origination->names.n == 0));
}

void pool_remember(struct worker *w, const struct upstream_target *t, struct pool *p)
{
    if (p && !is_particular(t))
        *memo_of(w, t) = (struct pool_memo){
            t->cluster, t->endpoint, t->identity, t->addr, t->shown, t->protocol, p};
}

void pools_forget(struct worker *w)
{
    if (upstream_slot(w)->pool_memos)
        memset(upstream_slot(w)->pool_memos, 0, MEMOS * sizeof(*upstream_slot(w)->pool_memos));
}

/* ---- pools ---- */

static struct str client_key(const uint64_t *client_id)
{
    return (struct str){(const char *)client_id, sizeof(*client_id)};
}

static void add_own_pool(struct worker *w, struct pool *p)
{
    struct list_node *all = map_get(&upstream_slot(w)->own_pools, client_key(&p->client_id));

    if (!all) {
        all = MEM_NEW(struct list_node);
        list_init(all);
        map_put(&upstream_slot(w)->own_pools, client_key(&p->client_id), all);
    }
    list_push(all, &p->own_link);
}

static struct pool *pool_of_key(struct worker *w, const struct upstream_target *t,
                                const struct transport *transport, struct str key)
{
    struct pool *p = map_get(&upstream_slot(w)->pools, key);

    if (p)
        return p;
    p = MEM_NEW(struct pool);
    p->key = str_copy(key);
    p->cluster = str_copy(t->cluster->name);
    p->creds = str_copy(transport->creds);
    p->generation = transport->id ? creds_generation(transport->id->creds) : 0;
    p->addr = t->addr;
    p->client_id = t->client_id;
    p->inbound_port = hold_port_of(t);
    p->has_endpoint = t->endpoint != NULL;
    p->has_caller = t->shown.family != 0;
    list_init(&p->idle);
    map_put(&upstream_slot(w)->pools, key, p);
    if (p->client_id)
        add_own_pool(w, p);
    return p;
}

/* A client's own pool has the transport of the shared one, so its connections resume the same TLS
 * sessions, or are streams of the same connection to the other agent. */
struct pool *pool_get(struct worker *w, const struct upstream_target *t,
                      const struct transport *transport)
{
    struct pool *p;
    struct buf key;

    if (!t->client_id)
        return pool_of_key(w, t, transport, transport->key);
    buf_init(&key, TRANSPORT_KEY_MAX + STR_UINT_MAX);
    buf_printf(&key, "%.*s%" PRIu64, STR_ARG(transport->key), t->client_id);
    p = pool_of_key(w, t, transport, buf_str(&key));
    buf_done(&key);
    return p;
}

static void pool_free(struct worker *w, struct pool *p)
{
    struct map *own = &upstream_slot(w)->own_pools;

    map_del(&upstream_slot(w)->pools, p->key);
    if (p->client_id) {
        list_remove(&p->own_link);
        if (list_is_empty(map_get(own, client_key(&p->client_id))))
            mem_free(map_del(own, client_key(&p->client_id)));
    }
    str_free(p->key);
    str_free(p->cluster);
    str_free(p->creds);
    mem_free(p);
}

bool pool_is_current(struct worker *w, const struct pool *p)
{
    struct worker_identity *id = p->generation ? worker_identity(w, p->creds) : NULL;

    return p->generation == 0 || (id && creds_generation(id->creds) == p->generation);
}

/* Is the pool for an original destination, rather than an endpoint? */
static bool is_dialled(const struct pool *p)
{
    return !p->has_endpoint && !p->has_caller;
}

/* The worker's count of idle connections in pools of this kind; NULL if they share no limit. */
static size_t *idle_of_kind(const struct upstream *u)
{
    if (u->pool->client_id)
        return NULL;
    if (u->pool->has_caller)
        return &upstream_slot(u->worker)->caller_idle;
    return is_dialled(u->pool) ? &upstream_slot(u->worker)->dialled_idle : NULL;
}

static bool is_in(const struct list_node *l)
{
    return !list_is_empty(l);
}

void pool_leave(struct upstream *u)
{
    list_remove(&u->view_link);
    if (!is_in(&u->idle_link))
        return;
    assert(u->pool->idle_count > 0 && (!idle_of_kind(u) || *idle_of_kind(u) > 0));
    list_remove(&u->idle_link);
    u->pool->idle_count--;
    if (idle_of_kind(u))
        (*idle_of_kind(u))--;
}

bool pool_is_full(const struct upstream *u)
{
    if (is_in(&u->idle_link))
        return false;
    return u->pool->idle_count >= LIMIT_POOL_IDLE ||
           (idle_of_kind(u) &&
            *idle_of_kind(u) >= (u->pool->has_caller ? LIMIT_CALLER_IDLE : LIMIT_DIALLED_IDLE));
}

void pool_settle(struct upstream *u)
{
    bool quiet = upstream_is_quiet(u);

    if (!upstream_has_room(u)) {
        pool_leave(u);
        return;
    }
    if (!is_in(&u->idle_link)) {
        list_push(&u->pool->idle, &u->idle_link);
        u->pool->idle_count++;
        if (idle_of_kind(u))
            (*idle_of_kind(u))++;
    }
    if (quiet && !is_in(&u->view_link))
        list_push(&u->view->idle, &u->view_link);
    else if (!quiet)
        list_remove(&u->view_link);
}

struct upstream *pool_take(struct pool *p, bool ready)
{
    struct list_node *at = p->idle.prev;

    while (at != &p->idle) {
        struct upstream *u = CONTAINER(at, struct upstream, idle_link);

        at = at->prev;
        if ((u->state == UPSTREAM_READY) != ready)
            continue;
        if (upstream_has_room(u))
            return u;
        pool_leave(u);
    }
    return NULL;
}

/* ---- lost connections ---- */

#define PROBE_EVERY_MS 500

int64_t pool_established_ms(const struct pool *p)
{
    return p->established_ms;
}

bool pool_take_probe(struct pool *p, int64_t now_ms)
{
    if (now_ms - p->probed_ms < PROBE_EVERY_MS)
        return false;
    p->probed_ms = now_ms;
    return true;
}

void pool_close_older(struct pool *p, int64_t ms)
{
    struct list_node *next;

    for (struct list_node *at = p->idle.next; at != &p->idle; at = next) {
        struct upstream *u = CONTAINER(at, struct upstream, idle_link);

        next = at->next;
        if (u->state != UPSTREAM_READY || u->ready_ms > ms || u->waiting > 0)
            continue;
        pool_leave(u);
        codec_drain(u->codec);
    }
}

/* ---- after a swap, and the end ---- */

static bool has_address(struct worker *w, const struct pool *p)
{
    const struct cluster *c = snapshot_cluster(w->snap->root, p->cluster);
    struct endpoint_set *set;
    bool found;

    if (!c || !p->has_endpoint)
        return c != NULL;
    set = cluster_endpoints_now(w->proxy->clusters, c);
    found = set && endpoint_set_has(set, &p->addr);
    part_unref(set);
    return found;
}

/* Close the idle connections. The others close when their requests end. */
static void close_idle(struct pool *p)
{
    while (!list_is_empty(&p->idle)) {
        struct upstream *u = CONTAINER(p->idle.next, struct upstream, idle_link);

        if (upstream_is_quiet(u)) {
            upstream_close(u);
            continue;
        }
        pool_leave(u);
        if (u->codec)
            codec_drain(u->codec);
    }
}

void pools_sweep(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&upstream_slot(w)->pools, &i));) {
        struct pool *p = e->value;

        if ((!p->client_id && !p->has_caller && !is_dialled(p)) || p->count > 0 || p->waiters > 0)
            continue;
        pools_forget(w);
        pool_free(w, p);
    }
}

/* Trim the pools of `cluster`, or all if it is empty. */
void pools_trim(struct worker *w, struct str cluster)
{
    struct map_entry *e;

    pools_forget(w);
    for (size_t i = 0; w->snap && (e = map_each(&upstream_slot(w)->pools, &i));) {
        struct pool *p = e->value;

        if (cluster.n && !str_eq(p->cluster, cluster))
            continue;
        /* A login may be half done at an endpoint that is withdrawn. */
        p->is_gone = (p->client_id ? p->is_gone : !has_address(w, p)) || !pool_is_current(w, p);
        if (!p->is_gone)
            continue;
        close_idle(p);
        if (p->count > 0 || p->waiters > 0)
            continue;
        pool_free(w, p);
    }
}

void upstream_trim(struct worker *w)
{
    pools_trim(w, STR_NONE);
}

void upstream_drain(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&upstream_slot(w)->pools, &i));) {
        struct pool *p = e->value;

        if (!p->client_id)
            close_idle(p);
    }
    peers_drain(w);
}

void pools_close_port(struct worker *w, uint16_t inbound_port)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&upstream_slot(w)->pools, &i));) {
        struct pool *p = e->value;

        if (p->inbound_port == inbound_port)
            close_idle(p);
    }
}

void upstream_forget_client(struct worker *w, uint64_t client_id)
{
    struct list_node *all = map_get(&upstream_slot(w)->own_pools, client_key(&client_id));

    if (!all)
        return;
    for (struct list_node *at = all->next; at != all; at = at->next) {
        struct pool *p = CONTAINER(at, struct pool, own_link);

        p->is_gone = true;
        close_idle(p);
    }
}

void pools_done(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&upstream_slot(w)->pools, &i));)
        pool_free(w, e->value);
    map_done(&upstream_slot(w)->pools);
    map_done(&upstream_slot(w)->own_pools);
    mem_free(upstream_slot(w)->pool_memos);
}
