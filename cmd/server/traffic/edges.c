#include "cmd/server/traffic/edges.h"

#include <string.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "proxy/telemetry/edge_summary.h"

#define MINUTES        60
#define MINUTE_MS      60000
#define HOUR_MS        ((int64_t)MINUTES * MINUTE_MS)
#define SLOTS          3 /* make up the present */
#define SLOT_MS        5000
#define KEY_MAX        2048u
#define NAME_MAX_BYTES 256u

struct counts {
    int64_t period; /* which minute or slot they are of */
    float requests, failed, refused, plaintext, timed, sum_ms;
};

struct slot {
    struct counts counts;
    float latency[RECORD_LATENCY_BUCKETS];
};

/* The calls that one version has served. */
struct edge {
    struct party from, to;
    struct str version;
    struct str pair; /* the key without the version; all texts lie behind the struct */
    int64_t known_ms, seen_ms;
    uint64_t open;
    bool has_http, is_stranger;
    struct slot slots[SLOTS];
    struct counts minutes[MINUTES];
};

struct edges {
    struct map by_key;
    struct map reported; /* pair -> an edge of it whose source has reported */
    size_t strangers;
    int64_t now_ms;
};

void party_write(const struct party *p, struct json_writer *w)
{
    static const char *const kinds[] = {
        [PARTY_SERVICE] = "service", [PARTY_GATEWAY] = "gateway", [PARTY_EXTERNAL] = "external",
        [PARTY_HOST] = "host",       [PARTY_ADDRESS] = "address", [PARTY_UNKNOWN] = "unknown"};

    json_cstr(w, "kind", kinds[p->kind]);
    json_str_if(w, "namespace", p->ns);
    json_str(w, "name", p->name);
}

struct edges *edges_new(void)
{
    struct edges *all = MEM_NEW(struct edges);

    map_init(&all->by_key);
    map_init(&all->reported);
    return all;
}

void edges_free(struct edges *all)
{
    const struct map_entry *e;

    if (!all)
        return;
    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        mem_free(e->value);
    map_done(&all->by_key);
    map_done(&all->reported);
    mem_free(all);
}

void edges_begin(struct edges *all, int64_t now_ms)
{
    const struct map_entry *e;

    all->now_ms = now_ms + 2 * HOUR_MS; /* so that no period is negative, or 0 as an unused one */
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        struct edge *edge = e->value;

        edge->open = 0;
        if (edge->seen_ms > all->now_ms - HOUR_MS)
            continue;
        if (map_get(&all->reported, edge->pair) == edge)
            (void)map_del(&all->reported, edge->pair);
        all->strangers -= edge->is_stranger;
        mem_free(map_del(&all->by_key, e->key));
    }
}

/* ---- counting ---- */

static bool is_stranger(const struct party *p)
{
    return p->kind == PARTY_ADDRESS || p->kind == PARTY_UNKNOWN;
}

/* Returns the length of the part without the version. */
static size_t make_key(const struct party *from, const struct party *to, struct str version,
                       struct buf *key)
{
    const struct str parts[] = {from->ns, from->name, to->ns, to->name};
    size_t pair;

    buf_clear(key);
    buf_printf(key, "%d%d", from->kind, to->kind);
    for (size_t i = 0; i < COUNT(parts); i++)
        buf_printf(key, "%zu %.*s", parts[i].n, STR_ARG(parts[i]));
    pair = key->n;
    buf_add(key, version);
    return pair;
}

static struct str place(char **room, struct str text)
{
    struct str copy = {*room, text.n};

    if (text.n > 0)
        memcpy(*room, text.p, text.n);
    *room += text.n;
    return copy;
}

static struct edge *edge_new(const struct party *from, const struct party *to, struct str key,
                             size_t pair)
{
    struct edge *e = mem_zalloc(sizeof(*e) + 2 * key.n);
    char *room = (char *)(e + 1);

    e->pair = place(&room, str_sub(key, 0, pair));
    e->version = place(&room, str_sub(key, pair, key.n));
    e->from = (struct party){from->kind, place(&room, from->ns), STR_NONE};
    e->from.name = place(&room, from->name);
    e->to = (struct party){to->kind, place(&room, to->ns), STR_NONE};
    e->to.name = place(&room, to->name);
    e->is_stranger = is_stranger(from) || is_stranger(to);
    return e;
}

static struct edge *find_edge(struct edges *all, struct party from, struct party to,
                              struct str version, struct buf *key)
{
    size_t pair = make_key(&from, &to, version, key);
    struct edge *e = map_get(&all->by_key, buf_str(key));

    if (!e && all->strangers >= EDGES_STRANGERS_MAX) {
        from.name = is_stranger(&from) ? STR("other") : from.name;
        to.name = is_stranger(&to) ? STR("other") : to.name;
        pair = make_key(&from, &to, version, key);
        e = map_get(&all->by_key, buf_str(key));
    }
    if (e || key->failed || all->by_key.count >= EDGES_MAX)
        return e;
    e = edge_new(&from, &to, buf_str(key), pair);
    all->strangers += e->is_stranger;
    map_put(&all->by_key, buf_str(key), e);
    return e;
}

static uint64_t number_of(struct str text, uint64_t max)
{
    uint64_t value;

    return str_uint(text, 0, max, &value) ? value : 0;
}

static float count_of(const struct node *row, const char *name)
{
    return (float)number_of(node_text(row, name), INT64_MAX);
}

static void add_counts(struct counts *to, const struct counts *more)
{
    to->requests += more->requests;
    to->failed += more->failed;
    to->refused += more->refused;
    to->plaintext += more->plaintext;
    to->timed += more->timed;
    to->sum_ms += more->sum_ms;
}

static void add_latency(struct slot *slot, const struct node *list)
{
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (n->kind != NODE_LIST || !n->first || !n->first->next)
            continue;
        slot->latency[record_latency_bucket((uint32_t)number_of(n->first->text, UINT32_MAX))] +=
            (float)number_of(n->first->next->text, INT64_MAX);
    }
}

static void add_at(struct edge *e, int64_t at_ms, const struct counts *counts,
                   const struct node *latency)
{
    struct counts *minute = &e->minutes[at_ms / MINUTE_MS % MINUTES];
    struct slot *slot = &e->slots[at_ms / SLOT_MS % SLOTS];

    if (minute->period < at_ms / MINUTE_MS)
        *minute = (struct counts){.period = at_ms / MINUTE_MS};
    if (minute->period == at_ms / MINUTE_MS)
        add_counts(minute, counts);
    if (slot->counts.period < at_ms / SLOT_MS)
        *slot = (struct slot){.counts.period = at_ms / SLOT_MS};
    if (slot->counts.period == at_ms / SLOT_MS) {
        add_counts(&slot->counts, counts);
        add_latency(slot, latency);
    }
}

static void add_row(struct edges *all, struct edge *e, const struct node *row)
{
    int64_t at_ms = all->now_ms - (int64_t)number_of(node_text(row, "age"), EDGE_SPAN_S) * 1000;
    int64_t span_ms = (int64_t)number_of(node_text(row, "span"), EDGE_SPAN_S) * 1000;
    struct counts counts = {.refused = count_of(row, "refused")};

    e->seen_ms = MAX(e->seen_ms, at_ms);
    if (str_eq(node_text(row, "reporter"), STR("source"))) {
        map_put(&all->reported, e->pair, e);
    } else if (map_get(&all->reported, e->pair)) {
        add_at(e, at_ms, &counts, NULL);
        return;
    }
    if (span_ms > 0)
        e->known_ms = MAX(e->known_ms, all->now_ms - span_ms);
    e->has_http = e->has_http || !node_is_true(row, "tcp");
    e->open += number_of(node_text(row, "open"), UINT32_MAX);
    counts.requests = count_of(row, "requests");
    counts.failed = count_of(row, "failed");
    counts.plaintext = count_of(row, "plaintext");
    counts.timed = node_is_true(row, "tcp") ? 0 : counts.requests;
    counts.sum_ms = count_of(row, "sumMs");
    add_at(e, at_ms, &counts, node_get(row, STR("latency")));
}

bool edges_add(struct edges *all, struct party from, struct party to, const struct node *row)
{
    struct edge *e;
    struct buf key;

    buf_init(&key, KEY_MAX);
    from.name = str_sub(from.name, 0, NAME_MAX_BYTES);
    to.name = str_sub(to.name, 0, NAME_MAX_BYTES);
    e = find_edge(all, from, to, str_sub(node_text(row, "version"), 0, NAME_MAX_BYTES), &key);
    buf_done(&key);
    if (e)
        add_row(all, e, row);
    return e != NULL;
}

bool edges_is_reported(const struct edges *all, const struct party *from, const struct party *to)
{
    struct buf key;
    bool is_reported;

    buf_init(&key, KEY_MAX);
    (void)make_key(from, to, STR_NONE, &key); /* all of it is the pair */
    is_reported = map_get(&all->reported, buf_str(&key)) != NULL;
    buf_done(&key);
    return is_reported;
}

/* ---- writing ---- */

/* For how long from `from_ms` to `to_ms` the edge has been observed; at least a second. */
static double seconds_known(const struct edge *e, int64_t from_ms, int64_t to_ms)
{
    return (double)MAX(to_ms - MAX(from_ms, e->known_ms), 1000) / 1000;
}

static void write_counts(struct json_writer *w, const struct counts *c, double seconds,
                         int decimals)
{
    json_real(w, "requests", c->requests / seconds, decimals);
    json_real(w, "failed", c->failed / seconds, decimals);
    json_real(w, "refused", c->refused / seconds, decimals);
    json_real(w, "plaintext", c->plaintext / seconds, decimals);
}

static void write_now(const struct edge *e, int64_t now_ms, struct json_writer *w)
{
    int64_t first = now_ms / SLOT_MS - SLOTS + 1;
    struct slot sum = {0};

    for (size_t i = 0; i < SLOTS; i++) {
        if (e->slots[i].counts.period < first)
            continue;
        add_counts(&sum.counts, &e->slots[i].counts);
        for (size_t k = 0; k < RECORD_LATENCY_BUCKETS; k++)
            sum.latency[k] += e->slots[i].latency[k];
    }
    json_object(w, "rate");
    write_counts(w, &sum.counts, seconds_known(e, first * SLOT_MS, now_ms), -1);
    json_end(w);
    json_array(w, "latency");
    for (size_t k = 0; k < RECORD_LATENCY_BUCKETS; k++) {
        if (sum.latency[k] < 1)
            continue;
        json_array(w, NULL);
        json_uint(w, NULL, record_latency_bounds[k]);
        json_real(w, NULL, sum.latency[k], 0);
        json_end(w);
    }
    json_end(w);
}

static struct counts minute_at(const struct edge *e, int64_t minute)
{
    const struct counts *c = &e->minutes[minute % MINUTES];

    return c->period == minute ? *c : (struct counts){0};
}

static void write_hour(const struct edge *e, int64_t now_ms, struct json_writer *w)
{
    struct counts sum = {0};

    for (int64_t ago = 0; ago < MINUTES; ago++) {
        struct counts c = minute_at(e, now_ms / MINUTE_MS - ago);

        add_counts(&sum, &c);
    }
    json_object(w, "hour");
    write_counts(w, &sum, 1, 0);
    json_end(w);
}

static void write_history(const struct edge *e, int64_t now_ms, struct json_writer *w)
{
    json_array(w, "history");
    for (int64_t m = now_ms / MINUTE_MS - MINUTES + 1; m <= now_ms / MINUTE_MS; m++) {
        struct counts c = minute_at(e, m);
        double seconds = seconds_known(e, m * MINUTE_MS, MIN((m + 1) * MINUTE_MS, now_ms));

        if ((m + 1) * MINUTE_MS <= e->known_ms) {
            json_null(w, NULL);
            continue;
        }
        json_array(w, NULL);
        json_real(w, NULL, c.requests / seconds, -1);
        json_real(w, NULL, c.failed / seconds, -1);
        json_real(w, NULL, c.refused / seconds, -1);
        json_real(w, NULL, c.timed > 0 ? c.sum_ms / c.timed : 0, -1);
        json_end(w);
    }
    json_end(w);
}

static bool is_wanted(const struct party *p, const struct edges_filter *f)
{
    return (f->ns.n == 0 || str_eq(p->ns, f->ns)) && (f->name.n == 0 || str_eq(p->name, f->name));
}

void edges_write(const struct edges *all, const struct edges_filter *filter, struct json_writer *w)
{
    const struct map_entry *entry;

    for (size_t i = 0; (entry = map_each(&all->by_key, &i));) {
        const struct edge *e = entry->value;

        if (!is_wanted(&e->from, filter) && !is_wanted(&e->to, filter))
            continue;
        json_object(w, NULL);
        json_object(w, "from");
        party_write(&e->from, w);
        json_end(w);
        json_object(w, "to");
        party_write(&e->to, w);
        json_end(w);
        json_str_if(w, "version", e->version);
        json_flag(w, "tcp", !e->has_http);
        json_uint(w, "open", e->open);
        write_now(e, all->now_ms, w);
        write_hour(e, all->now_ms, w);
        if (filter->with_history)
            write_history(e, all->now_ms, w);
        json_end(w);
    }
}
