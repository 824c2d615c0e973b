#include "proxy/upstream/unreachable.h"

#include "mesh/os/log.h"
#include "proxy/upstream/causes.h"
#include "proxy/upstream/cluster.h"

/* ---- under the table's lock ---- */

static struct unreachable_host *find_host(struct cluster_table *t, const struct addr *at)
{
    for (size_t i = 0; i < t->unreachable.count; i++) {
        if (addr_same_ip(&t->unreachable.items[i].ip, at))
            return &t->unreachable.items[i];
    }
    return NULL;
}

static void remove_host(struct cluster_table *t, struct unreachable_host *h)
{
    *h = t->unreachable.items[--t->unreachable.count];
    t->unreachable.changes++;
}

static void set_state(struct endpoint_block *b, enum reachability state, int64_t now_ms)
{
    struct reach_state *r = &b->reach;

    if (atomic_exchange(&r->state, state) == REACHABLE) {
        RELAXED_SET(r->since_ms, now_ms);
        RELAXED_SET(r->next_probe_ms, 0);
    }
    RELAXED_SET(r->until_ms, state == REACHABLE ? now_ms : 0);
}

static void add_host(struct cluster_table *t, const struct addr *at, int64_t now_ms)
{
    struct unreachable_hosts *all = &t->unreachable;
    const struct map_entry *e;

    if (find_host(t, at) || all->count == UNREACHABLE_HOSTS_MAX)
        return;
    all->items[all->count] = (struct unreachable_host){*at, now_ms};
    all->items[all->count++].ip.port = 0;
    all->changes++;
    for (size_t i = 0; (e = map_each(&t->blocks, &i));) {
        struct endpoint_block *b = e->value;

        if (b->addr.port && addr_same_ip(&b->addr, at) && RELAXED_GET(b->reach.state) == REACHABLE)
            set_state(b, REACH_SUSPECT, now_ms);
    }
}

void unreachable_inherit(struct cluster_table *t, struct endpoint_block *b)
{
    const struct unreachable_host *h = find_host(t, &b->addr);

    if (h && b->addr.port) /* a Unix socket has none */
        set_state(b, REACH_SUSPECT, h->confirmed_ms);
}

/* ---- changes ---- */

static void log_lost(const struct endpoint_block *b)
{
    char at[ADDR_TEXT_MAX];

    log_warn("endpoint does not respond, others are used first endpoint=%s",
             addr_format(&b->addr, at));
}

void unreachable_mark(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms)
{
    if (RELAXED_GET(b->reach.state) == REACH_LOST)
        return;
    (void)pthread_mutex_lock(&t->lock);
    set_state(b, REACH_LOST, now_ms);
    add_host(t, &b->addr, now_ms);
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
    log_lost(b);
}

void unreachable_confirm(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms)
{
    struct unreachable_host *h;
    bool was_suspect;

    (void)pthread_mutex_lock(&t->lock);
    h = find_host(t, &b->addr);
    if (h)
        h->confirmed_ms = now_ms;
    was_suspect = RELAXED_GET(b->reach.state) == REACH_SUSPECT;
    if (was_suspect) {
        set_state(b, REACH_LOST, now_ms);
        cluster_table_refresh_views(t);
    }
    (void)pthread_mutex_unlock(&t->lock);
    if (was_suspect)
        log_lost(b);
}

void unreachable_clear(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms)
{
    unsigned before = RELAXED_GET(b->reach.state);
    struct unreachable_host *h;
    char at[ADDR_TEXT_MAX];

    if (before == REACHABLE)
        return;
    (void)pthread_mutex_lock(&t->lock);
    set_state(b, REACHABLE, now_ms);
    h = find_host(t, &b->addr);
    if (h)
        remove_host(t, h);
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
    if (before == REACH_LOST)
        log_info("endpoint responds again endpoint=%s", addr_format(&b->addr, at));
}

bool unreachable_is_last(const struct cluster_view *v, size_t i)
{
    return endpoint_causes_in(v, i, v->now_ms) & CAUSES_UNREACHABLE;
}

/* ---- across a restart ---- */

void unreachable_export(struct cluster_table *t, int64_t now_ms, struct unreachable_hosts *out)
{
    (void)pthread_mutex_lock(&t->lock);
    for (size_t i = t->unreachable.count; i-- > 0;) {
        if (now_ms - t->unreachable.items[i].confirmed_ms > UNREACHABLE_KEPT_MS)
            remove_host(t, &t->unreachable.items[i]);
    }
    *out = t->unreachable;
    (void)pthread_mutex_unlock(&t->lock);
}

void unreachable_import(struct cluster_table *t, const struct addr *host, int64_t now_ms)
{
    (void)pthread_mutex_lock(&t->lock);
    add_host(t, host, now_ms);
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
}
