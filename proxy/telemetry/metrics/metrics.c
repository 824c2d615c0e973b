#include "proxy/telemetry/metrics/metrics.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/uninitialized.h"
#include "mesh/base/xxh64.h"
#include "mesh/os/news.h"
#include "mesh/os/problems.h"
#include "proxy/telemetry/attributes.h"
#include "proxy/telemetry/evaluate.h"
#include "proxy/telemetry/metrics/metric_labels.h"
#include "proxy/telemetry/metrics/metrics_parts.h"

#define LABELS_MAX (16u << 10)

/* Envoy's default buckets. */
const struct bucket_bound bucket_bounds[METRICS_BUCKETS] = {
    {1, "0.5"},
    {2, "1"},
    {10, "5"},
    {20, "10"},
    {50, "25"},
    {100, "50"},
    {200, "100"},
    {500, "250"},
    {1000, "500"},
    {2000, "1000"},
    {5000, "2500"},
    {10000, "5000"},
    {20000, "10000"},
    {60000, "30000"},
    {120000, "60000"},
    {600000, "300000"},
    {1200000, "600000"},
    {3600000, "1800000"},
    {7200000, "3600000"},
    {UINT64_MAX, "+Inf"},
};

void metrics_init(struct metrics *m)
{
    memset(m, 0, sizeof(*m));
    map_init(&m->by_labels);
    map_init(&m->callers);
    map_init(&m->shapes);
    (void)pthread_mutex_init(&m->reading, NULL);
}

void metrics_done(struct metrics *m)
{
    struct series *s = m->first;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&m->callers, &i));)
        mem_free(e->value);
    while (s) {
        struct series *next = s->next;

        mem_free(s);
        s = next;
    }
    map_done(&m->by_labels);
    map_done(&m->callers);
    map_done(&m->shapes);
    (void)pthread_mutex_destroy(&m->reading);
    problem_clear(&m->full);
}

void metrics_forget(struct metrics *m)
{
    memset(m->cache, 0, sizeof(m->cache));
}

/* Report whether any request of the series passed authorization. */
static bool was_served(struct series *s)
{
    return s->caller.n > 0 &&
           (s->kind != SERIES_TCP || get(&s->tcp.sent) > 0 || get(&s->tcp.received) > 0);
}

/* ---- series ---- */

/* `key` tells series of the same labels apart: its first bytes are the labels. */
static struct series *series_new(struct metrics *m, struct str key, size_t labels,
                                 struct str caller)
{
    struct series *s = mem_zalloc(sizeof(*s) + key.n + caller.n);
    char *text = (char *)(s + 1);

    memcpy(text, key.p, key.n);
    if (caller.n > 0)
        memcpy(text + key.n, caller.p, caller.n);
    s->labels = (struct str){text, labels};
    s->caller = (struct str){text + key.n, caller.n};
    map_put(&m->by_labels, key, s);
    return s;
}

static void series_add(struct metrics *m, struct series *s)
{
    if (m->last)
        atomic_store_explicit(&m->last->next, s, memory_order_release);
    else
        atomic_store_explicit(&m->first, s, memory_order_release);
    m->last = s;
    m->count++;
    atomic_fetch_add_explicit(&m->made, 1, memory_order_relaxed);
}

/* Identities hold nothing that would have to be escaped. */
static void caller_format(const struct stream_info *s, struct buf *b)
{
    static const struct attribute_ref ns = {.id = ATTRIBUTE_DESTINATION_HOST_NAMESPACE},
                                      name = {.id = ATTRIBUTE_DESTINATION_HOST_NAME};
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];

    if (s->client->kind != LISTENER_INBOUND || !s->client->is_mutual ||
        !str_starts(s->client->peer_uri, STR("spiffe://")) || (s->stream && s->status == 403))
        return;
    buf_add(b, attribute_text(s, &ns, scratch));
    buf_addc(b, '/');
    buf_add(b, attribute_text(s, &name, scratch));
    buf_addc(b, ' ');
    buf_add(b, s->client->peer_uri);
}

static const struct metric_group usual = {.metrics = BIT(STANDARD_METRICS) - 1};

const unsigned metrics_of_kind[SERIES_TCP + 1] = {
    [SERIES_HTTP] = BIT(STANDARD_REQUESTS) | BIT(STANDARD_DURATION) | BIT(STANDARD_REQUEST_BYTES) |
                    BIT(STANDARD_RESPONSE_BYTES),
    [SERIES_MESSAGES] = BIT(STANDARD_REQUEST_MESSAGES) | BIT(STANDARD_RESPONSE_MESSAGES),
    [SERIES_TCP] = BIT(STANDARD_TCP_OPENED) | BIT(STANDARD_TCP_CLOSED) | BIT(STANDARD_TCP_SENT) |
                   BIT(STANDARD_TCP_RECEIVED),
};

/* A digest of the rule that makes a series: whose it is, which metrics it shows, and what it does
 * to their labels. `l` is NULL for the calls of this host. */
static uint64_t shape_of(const struct listener *l, const struct metric_group *g, unsigned shown)
{
    uint64_t h = shown;

    if (l && l->kind != LISTENER_OUTBOUND)
        h = xxh64(l->workload, xxh64(l->workload_ns, h));
    for (size_t i = 0; i < g->tag_count; i++)
        h = xxh64(g->tags[i].text, xxh64(g->tags[i].name, h));
    return h;
}

static bool is_outdated(const struct metrics *m, const struct series *s)
{
    return m->has_shapes &&
           !map_get(&m->shapes, (struct str){(const char *)&s->shape, sizeof(s->shape)});
}

static void report_full(struct metrics *m)
{
    if (m->full)
        return;
    problem_raise(&m->full, PROBLEM_METRICS_FULL,
                  "a worker has %u series of metrics, and counts further ones under labels that "
                  "say \"other\": remove labels with many values from the tagOverrides of "
                  "Telemetry documents",
                  METRICS_SERIES_MAX);
}

/* Each step down in detail has room of its own, so that the step before cannot use it up. The last
 * has few possible series and needs no limit. */
static bool has_room(const struct metrics *m, enum label_detail detail)
{
    return detail == DETAIL_STATUS || m->count < METRICS_SERIES_MAX + detail * METRICS_SPARE;
}

static struct series *series_find(struct metrics *m, enum series_kind kind,
                                  const struct metric_group *g, const struct stream_info *info)
{
    unsigned shown = g->metrics & metrics_of_kind[kind];
    uint64_t shape = shape_of(info->listener ? info->listener : info->client->listener, g, shown);
    const bool is_by_address = kind == SERIES_TCP && stream_info_is_by_address(info);
    struct series *s = NULL;
    struct buf key, caller;

    buf_init(&key, SIZE_MAX / 2);
    buf_init(&caller, SIZE_MAX / 2);
    for (enum label_detail detail = DETAIL_ALL; !s; detail++) {
        size_t labels;

        buf_clear(&key);
        metric_labels(info, kind, g, detail, &key);
        labels = key.n;
        buf_add(&key, (struct str){(const char *)&shape, sizeof(shape)});
        buf_addc(&key, (char)is_by_address);
        s = map_get(&m->by_labels, buf_str(&key));
        if (s || (labels > LABELS_MAX && detail != DETAIL_STATUS))
            continue;
        if (!has_room(m, detail)) {
            report_full(m);
            continue;
        }
        if (detail <= DETAIL_PEERS)
            caller_format(info, &caller);
        s = series_new(m, buf_str(&key), labels, buf_str(&caller));
        s->kind = kind;
        s->is_by_address = is_by_address;
        s->metrics = shown;
        s->shape = shape;
        s->identity = metric_labels_identity(kind, s->labels);
        m->has_outdated = m->has_outdated || is_outdated(m, s); /* it began under earlier rules */
        series_add(m, s);
        news_announce();
    }
    buf_done(&caller);
    buf_done(&key);
    return s;
}

static bool key_eq(const struct metric_key *a, const struct metric_key *b)
{
    return a->listener == b->listener && a->cluster == b->cluster && a->endpoint == b->endpoint &&
           a->peer == b->peer && a->code == b->code && a->flags == b->flags &&
           a->grpc_status == b->grpc_status && a->kind == b->kind;
}

static size_t key_slot(const struct metric_key *k)
{
    uint64_t h = (uint64_t)(uintptr_t)k->listener * 31 + (uint64_t)(uintptr_t)k->cluster;

    h = (h * 31 + (uint64_t)(uintptr_t)k->endpoint) * 31 + k->peer;
    h = (h * 1009 + k->code) * 31 + k->flags * 4 + k->kind;
    h += (uint64_t)(unsigned)k->grpc_status << 7;
    return (size_t)((h ^ (h >> 17) ^ (h >> 41)) % METRICS_CACHE);
}

/* The endpoint of a call by address lasts only as long as the call, so its pointer says nothing. */
static uint64_t hash_dialled(const struct stream_info *s)
{
    return s->endpoint && s->endpoint->service.n ? str_hash(s->endpoint->service) : 0;
}

/* The values that determine the labels. */
static struct metric_key key_of(const struct stream_info *s, enum series_kind kind)
{
    struct str peer = s->client->kind == LISTENER_INBOUND ? s->client->peer_uri : s->upstream_uri;

    return (struct metric_key){
        .listener = s->listener,
        .cluster = s->cluster,
        .endpoint = s->endpoint,
        .peer = str_hash(peer) + (s->client->labels ? s->client->labels->hash : 0) +
                (s->upstream_labels_text.n ? str_hash(s->upstream_labels_text) : 0) + s->is_grpc +
                2ull * s->client->is_by_address + hash_dialled(s),
        .code = s->status,
        .flags = outcome_flag(s->outcome) | s->flags,
        .grpc_status = s->grpc_status,
        .kind = kind,
    };
}

struct series_set metrics_series(struct metrics *m, enum series_kind kind,
                                 const struct stream_info *info, bool has_current_rules)
{
    const bool is_cached = has_current_rules && info->listener;
    const struct metric_key key = key_of(info, kind);
    size_t slot = key_slot(&key), count = 1, n = 0;
    const struct telemetry_rules *rules;
    const struct metric_group *groups = &usual;
    struct series_set set = {0};

    if (is_cached && m->cache[slot].set.at[0] && key_eq(&m->cache[slot].key, &key))
        return m->cache[slot].set;
    rules = telemetry_of(info);
    if (rules) {
        groups = rules->groups;
        count = rules->group_count;
    }
    for (size_t i = 0; i < count && n < METRICS_GROUPS; i++) {
        if (groups[i].metrics & metrics_of_kind[kind])
            set.at[n++] = series_find(m, kind, &groups[i], info);
    }
    if (is_cached && (!rules || !rules->has_values)) {
        m->cache[slot].key = key;
        m->cache[slot].set = set;
    }
    return set;
}

/* ---- series that are idle or outdated ---- */

static void add_shapes(struct metrics *m, const struct listener *l, const struct telemetry_rules *r)
{
    for (size_t i = 0; i < (r ? r->group_count : 1); i++) {
        const struct metric_group *g = r ? &r->groups[i] : &usual;

        for (size_t kind = 0; kind < COUNT(metrics_of_kind); kind++) {
            uint64_t shape = shape_of(l, g, g->metrics & metrics_of_kind[kind]);

            map_put(&m->shapes, (struct str){(const char *)&shape, sizeof(shape)}, m);
        }
    }
}

void metrics_follow(struct metrics *m, const struct snapshot *s)
{
    map_done(&m->shapes);
    map_init(&m->shapes);
    m->has_shapes = true;
    add_shapes(m, NULL, s->telemetry.caller);
    for (size_t i = 0; i < s->caller_count; i++)
        add_shapes(m, NULL, s->callers[i].rules->telemetry.caller);
    for (size_t i = 0; i < s->listener_count; i++) {
        if (s->listeners[i]->kind != LISTENER_OUTBOUND)
            add_shapes(m, s->listeners[i], snapshot_telemetry(s, s->listeners[i]));
    }
    m->has_outdated = true; /* the sweep finds out */
    metrics_forget(m);
}

static uint64_t total(struct series *s)
{
    switch (s->kind) {
    case SERIES_HTTP:
        return get(&s->http.requests);
    case SERIES_MESSAGES:
        return get(&s->messages.requests) + get(&s->messages.responses);
    case SERIES_TCP:
        break;
    }
    return get(&s->tcp.opened) + get(&s->tcp.closed) + get(&s->tcp.sent) + get(&s->tcp.received);
}

static bool is_idle(struct series *s, int64_t now_ms, int64_t for_ms)
{
    uint64_t now = total(s);

    if (now == s->seen)
        return now_ms - s->changed_ms >= for_ms;
    s->seen = now;
    s->changed_ms = now_ms;
    return false;
}

/* The caller is remembered after its series is dropped, because policies may have to allow it.
 * The identities of hosts come and go with them, so only the servers remember those. */
static void drop(struct metrics *m, struct series *s, int64_t now_ms)
{
    struct str key = {s->labels.p, (size_t)(s->caller.p - s->labels.p)};
    size_t at;

    if (was_served(s) && !str_find(s->caller, STR("/sa/host-"), &at)) {
        int64_t *last_ms = map_get(&m->callers, s->caller);

        if (!last_ms) {
            last_ms = MEM_NEW(int64_t);
            map_put(&m->callers, s->caller, last_ms);
        }
        *last_ms = MAX(*last_ms, total(s) == s->seen ? s->changed_ms : now_ms);
    }
    if (m->retired)
        retired_add(m->retired, s, now_ms);
    map_del(&m->by_labels, key);
    mem_free(s);
    m->count--;
}

static void drop_unused(struct metrics *m, int64_t now_ms)
{
    int64_t idle_ms = m->count < METRICS_SERIES_MAX ? METRICS_IDLE_MS : METRICS_SWEEP_MS;
    struct series *s = m->first, *kept = NULL;

    m->has_outdated = false;
    while (s) {
        struct series *next = s->next;
        bool is_old = is_outdated(m, s);

        if (s->users > 0 || !(is_old || is_idle(s, now_ms, idle_ms))) {
            m->has_outdated = m->has_outdated || is_old;
            kept = s;
        } else {
            if (kept)
                kept->next = next;
            else
                m->first = next;
            drop(m, s, now_ms);
        }
        s = next;
    }
    m->last = kept;
}

void metrics_sweep(struct metrics *m, int64_t now_ms)
{
    size_t before = m->count;

    if ((now_ms < m->sweep_ms && !m->has_outdated) || pthread_mutex_trylock(&m->reading) != 0)
        return;
    if (!m->retired || retired_try_lock(m->retired)) {
        m->sweep_ms = now_ms + METRICS_SWEEP_MS;
        drop_unused(m, now_ms);
        if (m->retired)
            retired_unlock(m->retired);
    }
    (void)pthread_mutex_unlock(&m->reading);
    if (m->count < before)
        metrics_forget(m);
    if (m->count < METRICS_SERIES_MAX)
        problem_clear(&m->full);
}

/* ---- counting ---- */

size_t bucket_of(uint64_t value)
{
    size_t i = 0;

    while (i < METRICS_BUCKETS - 1 && value > bucket_bounds[i].twice / 2)
        i++;
    return i == 0 && value > 0 ? 1 : i; /* 0.5 is not 0 */
}

static void observe(struct histogram *h, uint64_t value)
{
    add(&h->buckets[bucket_of(value)], 1);
    add(&h->sum, value);
}

void metrics_request(const struct series_set *set, uint64_t duration_ms, uint64_t request_bytes,
                     uint64_t response_bytes)
{
    for (size_t i = 0; i < METRICS_GROUPS && set->at[i]; i++) {
        struct series *s = set->at[i];

        add(&s->http.requests, 1);
        observe(&s->http.duration_ms, duration_ms);
        observe(&s->http.request_bytes, request_bytes);
        observe(&s->http.response_bytes, response_bytes);
    }
}

void exemplar_put(struct exemplar *e, const uint64_t id[EXEMPLAR_WORDS], uint64_t value,
                  uint64_t wall_ms)
{
    unsigned changes = atomic_load_explicit(&e->changes, memory_order_relaxed);

    atomic_store_explicit(&e->changes, changes + 1, memory_order_relaxed);
    atomic_thread_fence(memory_order_release);
    for (size_t i = 0; i < EXEMPLAR_WORDS; i++)
        atomic_store_explicit(&e->id[i], id[i], memory_order_relaxed);
    atomic_store_explicit(&e->value, value, memory_order_relaxed);
    atomic_store_explicit(&e->wall_ms, wall_ms, memory_order_relaxed);
    atomic_store_explicit(&e->changes, changes + 2, memory_order_release);
}

bool exemplar_read(struct exemplar *e, uint64_t id[EXEMPLAR_WORDS], uint64_t *value,
                   uint64_t *wall_ms)
{
    unsigned changes = atomic_load_explicit(&e->changes, memory_order_acquire);

    for (size_t i = 0; i < EXEMPLAR_WORDS; i++)
        id[i] = get(&e->id[i]);
    *value = get(&e->value);
    *wall_ms = get(&e->wall_ms);
    atomic_thread_fence(memory_order_acquire);
    return changes > 0 && changes % 2 == 0 &&
           atomic_load_explicit(&e->changes, memory_order_relaxed) == changes;
}

void metrics_exemplar(const struct series_set *set, uint64_t duration_ms, struct str trace_id,
                      int64_t wall_ms)
{
    uint64_t id[EXEMPLAR_WORDS];

    if (trace_id.n != sizeof(id))
        return;
    memcpy(id, trace_id.p, sizeof(id));
    for (size_t i = 0; i < METRICS_GROUPS && set->at[i]; i++)
        exemplar_put(&set->at[i]->http.traced, id, duration_ms, (uint64_t)wall_ms);
}

void metrics_messages(const struct series_set *set, uint64_t requests, uint64_t responses)
{
    for (size_t i = 0; i < METRICS_GROUPS && set->at[i]; i++) {
        add(&set->at[i]->messages.requests, requests);
        add(&set->at[i]->messages.responses, responses);
    }
}

void metrics_tcp(const struct series_set *set, unsigned opened, unsigned closed, uint64_t sent,
                 uint64_t received)
{
    for (size_t i = 0; i < METRICS_GROUPS && set->at[i]; i++) {
        struct series *s = set->at[i];

        s->users += opened - closed;
        add(&s->tcp.opened, opened);
        add(&s->tcp.closed, closed);
        add(&s->tcp.sent, sent);
        add(&s->tcp.received, received);
    }
}

/* ---- who has called ---- */

size_t metrics_made(struct metrics *const *tables, size_t count)
{
    size_t n = 0;

    for (size_t i = 0; i < count; i++)
        n += atomic_load_explicit(&tables[i]->made, memory_order_relaxed);
    return n;
}

void metrics_callers(struct metrics *const *tables, size_t count, metrics_caller_fn *fn, void *arg)
{
    const struct map_entry *e;

    for (size_t i = 0; i < count; i++) {
        (void)pthread_mutex_lock(&tables[i]->reading);
        for (size_t k = 0; (e = map_each(&tables[i]->callers, &k));)
            fn(arg, e->key, *(const int64_t *)e->value);
        for (struct series *s = first_of(tables[i]); s; s = next_of(s)) {
            bool is_open = s->kind == SERIES_TCP && get(&s->tcp.opened) > get(&s->tcp.closed);

            if (was_served(s))
                fn(arg, s->caller, is_open ? 0 : s->changed_ms);
        }
        (void)pthread_mutex_unlock(&tables[i]->reading);
    }
}

void metrics_open_connections(struct metrics *const *tables, size_t count, metrics_open_fn *fn,
                              void *arg)
{
    for (size_t i = 0; i < count; i++) {
        (void)pthread_mutex_lock(&tables[i]->reading);
        for (struct series *s = first_of(tables[i]); s; s = next_of(s)) {
            uint64_t opened, closed;

            if (s->kind != SERIES_TCP || !(s->metrics & BIT(STANDARD_TCP_OPENED)))
                continue;
            opened = get(&s->tcp.opened);
            closed = get(&s->tcp.closed);
            if (opened > closed)
                fn(arg, s->labels, s->is_by_address, opened - closed);
        }
        (void)pthread_mutex_unlock(&tables[i]->reading);
    }
}
