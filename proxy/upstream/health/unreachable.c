#include "proxy/upstream/health/unreachable.h"

#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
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

static unsigned state_of(const struct endpoint_block *b)
{
    return endpoint_reported(b, CAUSES_UNREACHABLE, 0);
}

/* `state` is CAUSE_LOST, CAUSE_SUSPECT or 0. */
static void set_state(struct endpoint_block *b, unsigned state, int64_t now_ms)
{
    if (!state_of(b)) {
        RELAXED_SET(b->reach.since_ms, now_ms);
        RELAXED_SET(b->reach.next_probe_ms, 0);
    }
    if (!state)
        RELAXED_SET(b->reach.has_failed_probe, false);
    endpoint_report(b, CAUSE_LOST, state == CAUSE_LOST ? UNTIL_REPORTED : 0);
    endpoint_report(b, CAUSE_SUSPECT, state == CAUSE_SUSPECT ? UNTIL_REPORTED : 0);
    RELAXED_SET(b->reach.until_ms, state ? 0 : now_ms);
}

static void follow_away(const struct cluster_table *t, struct endpoint_block *b)
{
    const struct addr host = addr_with_port(b->addr, 0);
    bool is_away = t->away && bsearch(&host, t->away, t->away_count, sizeof(host), addr_compare);

    endpoint_report(b, CAUSE_AWAY, is_away ? UNTIL_REPORTED : 0);
}

static void add_host(struct cluster_table *t, const struct addr *at, int64_t now_ms)
{
    struct unreachable_hosts *all = &t->unreachable;
    const struct map_entry *e;

    if (find_host(t, at) || all->count == UNREACHABLE_HOSTS_MAX)
        return;
    NEXT_IN(all->items, all->count) = (struct unreachable_host){addr_with_port(*at, 0), now_ms};
    all->changes++;
    for (size_t i = 0; (e = map_each(&t->blocks, &i));) {
        struct endpoint_block *b = e->value;

        if (b->addr.port && addr_same_ip(&b->addr, at) && !state_of(b))
            set_state(b, CAUSE_SUSPECT, now_ms);
    }
}

void unreachable_inherit(struct cluster_table *t, struct endpoint_block *b)
{
    const struct unreachable_host *h = find_host(t, &b->addr);

    follow_away(t, b);
    if (h && b->addr.port) /* a Unix socket has none */
        set_state(b, CAUSE_SUSPECT, h->confirmed_ms);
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
    if (state_of(b) == CAUSE_LOST)
        return;
    (void)pthread_mutex_lock(&t->lock);
    set_state(b, CAUSE_LOST, now_ms);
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
    RELAXED_SET(b->reach.has_failed_probe, state_of(b) != 0);
    was_suspect = state_of(b) == CAUSE_SUSPECT;
    if (was_suspect) {
        set_state(b, CAUSE_LOST, now_ms);
        cluster_table_refresh_views(t);
    }
    (void)pthread_mutex_unlock(&t->lock);
    if (was_suspect)
        log_lost(b);
}

void unreachable_suspect(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms)
{
    (void)pthread_mutex_lock(&t->lock);
    if (!state_of(b))
        set_state(b, CAUSE_SUSPECT, now_ms);
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
}

void unreachable_clear(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms)
{
    unsigned before = state_of(b);
    struct unreachable_host *h;
    char at[ADDR_TEXT_MAX];

    if (!before)
        return;
    (void)pthread_mutex_lock(&t->lock);
    set_state(b, 0, now_ms);
    endpoint_report(b, CAUSE_REFUSING, 0); /* the outage made those connections fail */
    RELAXED_SET(b->withdrawn.next_call_ms, 0);
    h = find_host(t, &b->addr);
    if (h)
        remove_host(t, h);
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
    if (before == CAUSE_LOST)
        log_info("endpoint responds again endpoint=%s", addr_format(&b->addr, at));
}

void unreachable_set_away(struct cluster_table *t, const struct addr *hosts, size_t count)
{
    struct addr *away = mem_array(count + 1, sizeof(*away));
    const struct map_entry *e;

    for (size_t i = 0; i < count; i++)
        away[i] = addr_with_port(hosts[i], 0);
    qsort(away, count, sizeof(*away), addr_compare);
    (void)pthread_mutex_lock(&t->lock);
    mem_free(t->away);
    t->away = away;
    t->away_count = count;
    for (size_t i = 0; (e = map_each(&t->blocks, &i));)
        follow_away(t, e->value);
    cluster_table_refresh_views(t);
    (void)pthread_mutex_unlock(&t->lock);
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
