#include "cmd/server/traffic/edges.h"

#include <string.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "proxy/telemetry/call_summary.h"

#define MINUTES        60
#define MINUTE_MS      60000
#define HOUR_MS        ((int64_t)MINUTES * MINUTE_MS)
#define SLOTS          3 /* make up the present */
#define SLOT_MS        5000
#define PRESENT_MS     ((int64_t)SLOTS * SLOT_MS)
#define KEY_MAX        2048u
#define NAME_MAX_BYTES 256u

struct counts {
    float requests, failed, refused, plaintext, timed, sum_ms;
    float retries, broken; /* see call_summary.h */
};

struct slot {
    struct counts counts;
    float latency[LATENCY_BUCKETS];
};

/* What the agents at one end of an edge have reported. */
struct end {
    bool has_reported;
    int64_t known_ms; /* one of them has forgotten what was before */
    uint64_t open, waiting;
    struct slot slots[SLOTS];
    struct counts minutes[MINUTES];
};

/* The calls that one version has served. */
struct edge {
    struct party from, to;
    struct str version;
    struct str pair; /* the key without the version; all texts lie behind the struct */
    int64_t seen_ms;
    bool has_http, is_stranger;
    struct end source, destination;
};

struct edges {
    struct map by_key;
    struct map reported; /* pair -> an edge of it whose source has reported */
    size_t strangers;
    int64_t now_ms;
};

static const char *const party_kinds[] = {
    [PARTY_SERVICE] = "service", [PARTY_GATEWAY] = "gateway", [PARTY_EXTERNAL] = "external",
    [PARTY_HOST] = "host",       [PARTY_ADDRESS] = "address", [PARTY_UNKNOWN] = "unknown"};

void party_write(const struct party *p, struct json_writer *w)
{
    json_cstr(w, "kind", party_kinds[p->kind]);
    json_str_if(w, "namespace", p->ns);
    json_str(w, "name", p->name);
}

struct party party_read(const struct node *n)
{
    for (size_t i = 0; n && i < COUNT(party_kinds); i++) {
        if (str_eq(node_text(n, "kind"), str_from(party_kinds[i])))
            return (struct party){(enum party_kind)i, node_text(n, "namespace"),
                                  node_text(n, "name")};
    }
    return (struct party){0};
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

/* Clear the minutes and slots that begin between two rounds. */
static void advance(struct end *end, int64_t from_ms, int64_t to_ms)
{
    for (int64_t i = 0; i < MIN(to_ms / MINUTE_MS - from_ms / MINUTE_MS, MINUTES); i++)
        end->minutes[(to_ms / MINUTE_MS - i) % MINUTES] = (struct counts){0};
    for (int64_t i = 0; i < MIN(to_ms / SLOT_MS - from_ms / SLOT_MS, SLOTS); i++)
        end->slots[(to_ms / SLOT_MS - i) % SLOTS] = (struct slot){0};
    end->open = end->waiting = 0;
}

void edges_begin(struct edges *all, int64_t now_ms)
{
    int64_t last_ms = all->now_ms;
    const struct map_entry *e;

    all->now_ms = now_ms + 2 * HOUR_MS; /* so that no time is negative */
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        struct edge *edge = e->value;

        advance(&edge->source, last_ms, all->now_ms);
        advance(&edge->destination, last_ms, all->now_ms);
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

static float count_of(const struct node *row, const char *name)
{
    return (float)str_uint_or_zero(node_text(row, name), INT64_MAX);
}

static void add_counts(struct counts *to, const struct counts *more, float share)
{
    to->requests += share * more->requests;
    to->failed += share * more->failed;
    to->refused += share * more->refused;
    to->plaintext += share * more->plaintext;
    to->timed += share * more->timed;
    to->sum_ms += share * more->sum_ms;
    to->retries += share * more->retries;
    to->broken += share * more->broken;
}

static void add_slot(struct slot *to, const struct slot *more, float share)
{
    add_counts(&to->counts, &more->counts, share);
    for (size_t k = 0; k < LATENCY_BUCKETS; k++)
        to->latency[k] += share * more->latency[k];
}

static void read_calls(const struct node *row, struct slot *out)
{
    const struct node *latency = node_get(row, STR("latency"));

    *out = (struct slot){.counts = {.requests = count_of(row, "requests"),
                                    .failed = count_of(row, "failed"),
                                    .refused = count_of(row, "refused"),
                                    .plaintext = count_of(row, "plaintext"),
                                    .sum_ms = count_of(row, "sumMs"),
                                    .retries = count_of(row, "retries"),
                                    .broken = count_of(row, "broken")}};
    out->counts.timed = node_is_true(row, "tcp") ? 0 : out->counts.requests;
    for (const struct node *n = latency ? latency->first : NULL; n; n = n->next) {
        if (n->kind != NODE_LIST || !n->first || !n->first->next)
            continue;
        out->latency[latency_bucket((uint32_t)str_uint_or_zero(n->first->text, UINT32_MAX))] +=
            (float)str_uint_or_zero(n->first->next->text, INT64_MAX);
    }
}

struct interval {
    int64_t from_ms, to_ms;
};

/* The share of an interval that lies in the period with that number. */
static float share_in(struct interval t, int64_t period, int64_t period_ms)
{
    int64_t ms = MIN(t.to_ms, (period + 1) * period_ms) - MAX(t.from_ms, period * period_ms);

    return ms > 0 ? (float)ms / (float)(t.to_ms - t.from_ms) : 0;
}

static void add_to_hour(struct end *end, int64_t now_ms, struct interval t, const struct counts *c,
                        float weight)
{
    for (int64_t m = MAX(t.from_ms / MINUTE_MS, now_ms / MINUTE_MS - MINUTES + 1);
         m <= t.to_ms / MINUTE_MS; m++)
        add_counts(&end->minutes[m % MINUTES], c, weight * share_in(t, m, MINUTE_MS));
}

static void add_to_present(struct end *end, int64_t now_ms, struct interval t,
                           const struct slot *calls, float weight)
{
    for (int64_t s = MAX(t.from_ms / SLOT_MS, now_ms / SLOT_MS - SLOTS + 1); s <= t.to_ms / SLOT_MS;
         s++)
        add_slot(&end->slots[s % SLOTS], calls, weight * share_in(t, s, SLOT_MS));
}

static struct interval interval_before(int64_t now_ms, int64_t age_ms, int64_t length_ms)
{
    return (struct interval){now_ms - age_ms - MAX(length_ms, 1), now_ms - age_ms};
}

/* When the calls of a row have ended. */
static struct interval interval_of(const struct node *row, int64_t now_ms)
{
    int64_t age_s = (int64_t)str_uint_or_zero(node_text(row, "age"), EDGE_SPAN_S);
    int64_t step_s = age_s < EDGE_RECENT_S ? 1 : EDGE_STEP_S, least_s = age_s / step_s * step_s;

    if (node_get(row, STR("ageMs")))
        return interval_before(now_ms, (int64_t)str_uint_or_zero(node_text(row, "ageMs"), HOUR_MS),
                               (int64_t)str_uint_or_zero(node_text(row, "lengthMs"), HOUR_MS));
    return (struct interval){now_ms - (least_s + step_s) * 1000,
                             now_ms - MAX(least_s, MIN(age_s, EDGE_RECENT_S)) * 1000};
}

static struct end *note_report(struct edges *all, struct edge *e, bool is_source, bool is_tcp,
                               struct interval t)
{
    struct end *end = is_source ? &e->source : &e->destination;

    if (is_source)
        map_put(&all->reported, e->pair, e);
    e->seen_ms = MAX(e->seen_ms, t.to_ms);
    e->has_http = e->has_http || !is_tcp;
    end->has_reported = true;
    return end;
}

static void add_row(struct edges *all, struct edge *e, const struct node *row, bool is_late)
{
    bool is_source = str_eq(node_text(row, "reporter"), STR("source"));
    int64_t now_ms = all->now_ms;
    int64_t span_ms = (int64_t)str_uint_or_zero(node_text(row, "span"), EDGE_SPAN_S) * 1000;
    struct interval t = interval_of(row, now_ms);
    struct end *end = note_report(all, e, is_source, node_is_true(row, "tcp"), t);
    struct slot calls;
    float weight = 1;

    read_calls(row, &calls);
    if (is_late && node_is_true(row, "estimated") && calls.counts.requests > 0)
        weight = count_of(row, "records") / calls.counts.requests;
    if (node_is_true(row, "current"))
        end->waiting += str_uint_or_zero(node_text(row, "waiting"), UINT32_MAX);
    end->open += str_uint_or_zero(node_text(row, "open"), UINT32_MAX);
    add_to_hour(end, now_ms, t, &calls.counts, weight);
    if (span_ms > 0) {
        end->known_ms = MAX(end->known_ms, now_ms - span_ms);
        if (t.to_ms <= now_ms - span_ms)
            return;
    }
    add_to_present(end, now_ms, t, &calls, weight);
    /* A busy agent remembers less than the present. The rest is taken to have been alike. */
    if (span_ms > 0 && span_ms < PRESENT_MS)
        add_to_present(end, now_ms, (struct interval){now_ms - PRESENT_MS, now_ms - span_ms},
                       &calls, (float)(PRESENT_MS - span_ms) / (float)span_ms);
}

static struct edge *edge_named(struct edges *all, struct edge_name name)
{
    struct edge *e;
    struct buf key;

    buf_init(&key, KEY_MAX);
    name.from.name = str_sub(name.from.name, 0, NAME_MAX_BYTES);
    name.to.name = str_sub(name.to.name, 0, NAME_MAX_BYTES);
    e = find_edge(all, name.from, name.to, str_sub(name.version, 0, NAME_MAX_BYTES), &key);
    buf_done(&key);
    return e;
}

bool edges_add(struct edges *all, struct edge_name name, const struct node *row, bool is_late)
{
    struct edge *e = edge_named(all, name);

    if (e)
        add_row(all, e, row, is_late);
    return e != NULL;
}

void edges_restore(struct edges *all, struct edge_name name, const struct edge_report *r)
{
    const uint64_t *n = r->counts.n;
    const struct counts c = {.requests = (float)n[COUNTER_CALLS],
                             .failed = (float)n[COUNTER_FAILED],
                             .refused = (float)n[COUNTER_REFUSED],
                             .plaintext = (float)n[COUNTER_PLAINTEXT],
                             .timed = r->is_tcp ? 0 : (float)n[COUNTER_CALLS],
                             .sum_ms = (float)n[COUNTER_SUM_MS],
                             .retries = (float)n[COUNTER_RETRIES],
                             .broken = (float)n[COUNTER_BROKEN]};
    struct interval t = interval_before(all->now_ms, r->age_ms, r->length_ms);
    struct edge *e = edge_named(all, name);

    if (e)
        add_to_hour(note_report(all, e, r->is_source, r->is_tcp, t), all->now_ms, t, &c, 1);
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

/* Durations cannot be combined. The caller's include the network, so they are preferred. */
static bool is_timed_by_source(const struct counts *source, const struct counts *destination)
{
    return 2 * source->timed >= destination->timed - source->retries;
}

/* The calls of a period, from what each end has reported of it. */
static struct counts combine(const struct counts *source, const struct counts *destination)
{
    /* The caller counts a call once however often it tried, and what it refused never arrived. */
    float arrived = destination->requests - source->retries;
    const struct counts *timed = is_timed_by_source(source, destination) ? source : destination;
    struct counts c = {.requests = MAX(source->requests, source->refused + MAX(arrived, 0)),
                       .timed = timed->timed,
                       .sum_ms = timed->sum_ms};

    c.refused = MIN(source->refused + destination->refused, c.requests);
    c.failed = MAX(source->failed - destination->broken, destination->failed - source->retries);
    c.failed = MIN(MAX(c.failed, 0), c.requests - c.refused);
    c.plaintext = MIN(MAX(source->plaintext, destination->plaintext), c.requests);
    return c;
}

/* The length of the part of a period that has passed. */
static double seconds_between(int64_t from_ms, int64_t to_ms)
{
    return (double)MAX(to_ms - from_ms, 1000) / 1000;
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
    struct slot source = {0}, destination = {0};
    const struct slot *timed;
    struct counts c;

    for (size_t i = 0; i < SLOTS; i++) {
        add_slot(&source, &e->source.slots[i], 1);
        add_slot(&destination, &e->destination.slots[i], 1);
    }
    c = combine(&source.counts, &destination.counts);
    timed = is_timed_by_source(&source.counts, &destination.counts) ? &source : &destination;
    json_object(w, "rate");
    write_counts(w, &c, seconds_between(first * SLOT_MS, now_ms), -1);
    json_end(w);
    json_array(w, "latency");
    for (size_t k = 0; k < LATENCY_BUCKETS; k++) {
        if (timed->latency[k] <= 0.5f)
            continue;
        json_array(w, NULL);
        json_uint(w, NULL, latency_bounds[k]);
        json_real(w, NULL, timed->latency[k], 0);
        json_end(w);
    }
    json_end(w);
}

/* The ends may put a call into different minutes, so their totals are combined. */
static void write_hour(const struct edge *e, struct json_writer *w)
{
    struct counts source = {0}, destination = {0}, sum;

    for (size_t i = 0; i < MINUTES; i++) {
        add_counts(&source, &e->source.minutes[i], 1);
        add_counts(&destination, &e->destination.minutes[i], 1);
    }
    sum = combine(&source, &destination);
    json_object(w, "hour");
    write_counts(w, &sum, 1, 0);
    json_end(w);
}

static bool knows(const struct end *end, int64_t minute)
{
    return end->has_reported && end->known_ms <= minute * MINUTE_MS;
}

static void write_history(const struct edge *e, int64_t now_ms, struct json_writer *w)
{
    json_array(w, "history");
    for (int64_t m = now_ms / MINUTE_MS - MINUTES + 1; m <= now_ms / MINUTE_MS; m++) {
        struct counts c =
            combine(&e->source.minutes[m % MINUTES], &e->destination.minutes[m % MINUTES]);
        double seconds = seconds_between(m * MINUTE_MS, MIN((m + 1) * MINUTE_MS, now_ms));

        if (!knows(&e->source, m) && !knows(&e->destination, m)) {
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
        json_uint(w, "open", MAX(e->source.open, e->destination.open));
        json_uint(w, "waiting", MAX(e->source.waiting, e->destination.waiting));
        write_now(e, all->now_ms, w);
        write_hour(e, w);
        if (filter->with_history)
            write_history(e, all->now_ms, w);
        json_end(w);
    }
}
