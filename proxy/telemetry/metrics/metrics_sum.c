/* The sum of the workers' series and of the retired ones, and its text.
 *
 * Prometheus takes a counter that falls for one that has restarted, and keeps only the first of two
 * samples whose labels differ in order or in empty values. So series are added up by their
 * identity, and what a worker drops remains part of the sum.
 */
#include <inttypes.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/snapshot/telemetry.h"
#include "proxy/telemetry/metrics/metrics_parts.h"

/* In the order of enum standard_metric. */
static const struct {
    const char *name, *help;
    enum series_kind kind;
    bool is_histogram;
    size_t at;
} families[STANDARD_METRICS] = {
    {"istio_requests_total", "HTTP requests, reported by the agents at both ends.", SERIES_HTTP,
     false, offsetof(struct series, http.requests)},
    {"istio_request_duration_milliseconds", "Duration of HTTP requests.", SERIES_HTTP, true,
     offsetof(struct series, http.duration_ms)},
    {"istio_request_bytes", "Sizes of HTTP requests, with their headers.", SERIES_HTTP, true,
     offsetof(struct series, http.request_bytes)},
    {"istio_response_bytes", "Sizes of HTTP responses, with their headers.", SERIES_HTTP, true,
     offsetof(struct series, http.response_bytes)},
    {"istio_request_messages_total", "Messages that gRPC clients sent.", SERIES_MESSAGES, false,
     offsetof(struct series, messages.requests)},
    {"istio_response_messages_total", "Messages that gRPC servers sent.", SERIES_MESSAGES, false,
     offsetof(struct series, messages.responses)},
    {"istio_tcp_connections_opened_total", "TCP connections that were opened.", SERIES_TCP, false,
     offsetof(struct series, tcp.opened)},
    {"istio_tcp_connections_closed_total", "TCP connections that were closed.", SERIES_TCP, false,
     offsetof(struct series, tcp.closed)},
    {"istio_tcp_sent_bytes_total", "Bytes that servers sent over TCP.", SERIES_TCP, false,
     offsetof(struct series, tcp.sent)},
    {"istio_tcp_received_bytes_total", "Bytes that servers received over TCP.", SERIES_TCP, false,
     offsetof(struct series, tcp.received)},
};

static void sum_histogram(struct histogram *to, struct histogram *from)
{
    for (size_t i = 0; i < METRICS_BUCKETS; i++)
        add(&to->buckets[i], get(&from->buckets[i]));
    add(&to->sum, get(&from->sum));
}

/* The counts of all series that Prometheus takes for one. */
struct total {
    struct series series; /* `next` is unused */
    /* of a retired one */
    uint64_t scrapes;      /* how many had begun when it was last added to */
    int64_t live_until_ms; /* it is shown so long, as if a worker had it */
    bool has_live;         /* at the last scrape, a worker still counted under these labels */
};

static struct str key_of(const struct series *s)
{
    return (struct str){(const char *)&s->identity, sizeof(s->identity)};
}

static struct total *total_for(struct map *totals, const struct series *s)
{
    struct total *t = map_get(totals, key_of(s));

    if (t)
        return t;
    t = mem_zalloc(sizeof(*t) + s->labels.n);
    if (s->labels.n > 0)
        memcpy(t + 1, s->labels.p, s->labels.n);
    t->series.labels = (struct str){(const char *)(t + 1), s->labels.n};
    t->series.kind = s->kind;
    t->series.identity = s->identity;
    map_put(totals, key_of(s), t);
    return t;
}

static void free_totals(struct map *totals)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(totals, &i));)
        mem_free(e->value);
    map_done(totals);
}

/* `metrics` has the families to add. */
static void sum_series(struct series *to, struct series *s, unsigned metrics)
{
    uint64_t id[EXEMPLAR_WORDS], value, wall_ms;

    for (size_t f = 0; f < STANDARD_METRICS; f++) {
        char *at = (char *)to + families[f].at, *from = (char *)s + families[f].at;

        if (!(metrics & BIT(f)))
            continue;
        if (families[f].is_histogram)
            sum_histogram((struct histogram *)(void *)at, (struct histogram *)(void *)from);
        else
            add((atomic_ullong *)(void *)at, get((atomic_ullong *)(void *)from));
    }
    if (s->kind == SERIES_HTTP && exemplar_read(&s->http.traced, id, &value, &wall_ms) &&
        wall_ms > get(&to->http.traced.wall_ms))
        exemplar_put(&to->http.traced, id, value, wall_ms);
    to->metrics |= metrics;
}

/* ---- retired series ---- */

#define SCRAPERS_MAX 16u

struct scraper {
    uint64_t name;   /* a hash */
    uint64_t scrape; /* the number of the last one that it got whole; 0: none */
    int64_t asked_ms;
    bool is_known;
};

struct retired_series {
    pthread_mutex_t lock;
    struct map totals; /* series.identity -> struct total *, the oldest first */
    uint64_t scrapes;  /* that have begun */
    struct scraper scrapers[SCRAPERS_MAX];
};

struct retired_series *retired_series_new(void)
{
    struct retired_series *r = MEM_NEW(struct retired_series);

    (void)pthread_mutex_init(&r->lock, NULL);
    map_init(&r->totals);
    return r;
}

void retired_series_free(struct retired_series *r)
{
    if (!r)
        return;
    free_totals(&r->totals);
    (void)pthread_mutex_destroy(&r->lock);
    mem_free(r);
}

bool retired_try_lock(struct retired_series *r)
{
    return pthread_mutex_trylock(&r->lock) == 0;
}

void retired_lock(struct retired_series *r)
{
    (void)pthread_mutex_lock(&r->lock);
}

void retired_unlock(struct retired_series *r)
{
    (void)pthread_mutex_unlock(&r->lock);
}

/* Free a quarter of the table. Totals that are part of a live counter stay. */
static void make_room(struct retired_series *r)
{
    const struct map_entry *e;

    for (size_t i = 0;
         r->totals.count > METRICS_RETIRED_MAX / 4 * 3 && (e = map_each(&r->totals, &i));) {
        const struct total *t = e->value;

        if (!t->has_live)
            mem_free(map_del(&r->totals, e->key));
    }
}

static struct total *add_total(struct retired_series *r, struct series *s, int64_t now_ms)
{
    struct total *t;

    if (r->totals.count >= METRICS_RETIRED_MAX)
        make_room(r);
    t = total_for(&r->totals, s);
    sum_series(&t->series, s, s->metrics);
    t->series.changed_ms = now_ms;
    t->scrapes = r->scrapes;
    return t;
}

void retired_add(struct retired_series *r, struct series *s, int64_t now_ms)
{
    (void)add_total(r, s, now_ms);
}

void retired_add_live(struct retired_series *r, struct series *s, int64_t now_ms)
{
    add_total(r, s, now_ms)->live_until_ms = now_ms + METRICS_IDLE_MS;
}

/* An unknown scraper replaces the one that has not asked for longest. */
static struct scraper *scraper_for(struct retired_series *r, uint64_t name)
{
    struct scraper *oldest = r->scrapers;

    for (struct scraper *s = r->scrapers; s < r->scrapers + SCRAPERS_MAX; s++) {
        if (s->is_known && s->name == name)
            return s;
        if (oldest->is_known && (!s->is_known || s->asked_ms < oldest->asked_ms))
            oldest = s;
    }
    *oldest = (struct scraper){.name = name, .is_known = true};
    return oldest;
}

/* The number of a scrape such that each current scraper has got that one or a later one. */
static uint64_t delivered_to_all(const struct retired_series *r, int64_t now_ms)
{
    uint64_t least = UINT64_MAX;

    for (const struct scraper *s = r->scrapers; s < r->scrapers + SCRAPERS_MAX; s++) {
        if (s->is_known && now_ms - s->asked_ms < METRICS_SCRAPER_MS)
            least = MIN(least, s->scrape);
    }
    return least;
}

/* A retired total is added to the live series of its labels, and is shown by itself until every
 * scraper has its last value. */
static void add_retired(struct map *totals, struct retired_series *r, int64_t now_ms)
{
    uint64_t delivered = delivered_to_all(r, now_ms);
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&r->totals, &i));) {
        struct total *t = e->value, *live = map_get(totals, e->key);
        unsigned metrics = t->series.metrics;

        t->has_live = live != NULL;
        if (t->scrapes < delivered && now_ms >= t->live_until_ms)
            metrics &= live ? live->series.metrics : 0;
        if (metrics)
            sum_series(&total_for(totals, &t->series)->series, &t->series, metrics);
        else if (!live && now_ms - t->series.changed_ms >= METRICS_RETIRED_MS)
            mem_free(map_del(&r->totals, e->key));
    }
}

/* ---- printing ---- */

static void print_exemplar(struct buf *out, struct exemplar *e)
{
    uint64_t id[EXEMPLAR_WORDS], value, wall_ms;

    if (exemplar_read(e, id, &value, &wall_ms))
        buf_printf(out, " # {trace_id=\"%.*s\"} %" PRIu64 " %" PRIu64 ".%03" PRIu64,
                   (int)sizeof(id), (const char *)id, value, wall_ms / 1000, wall_ms % 1000);
}

/* Print a sample without the newline; `le` may be empty. printf is too slow for 63 lines in each of
 * thousands of series. */
static void print_value(struct buf *out, struct str name, const char *suffix, struct str labels,
                        struct str le, uint64_t value)
{
    char number[STR_UINT_MAX];

    buf_add(out, name);
    buf_adds(out, suffix);
    buf_addc(out, '{');
    buf_add(out, labels);
    if (le.n > 0) {
        buf_add(out, labels.n > 0 ? STR(",le=\"") : STR("le=\""));
        buf_add(out, le);
        buf_addc(out, '"');
    }
    buf_add(out, STR("} "));
    buf_add(out, str_of_uint(value, number));
}

/* `traced` NULL: there is no exemplar. */
static void print_histogram(struct buf *out, struct str name, struct str labels,
                            struct histogram *h, struct exemplar *traced)
{
    size_t traced_in = traced ? bucket_of(get(&traced->value)) : METRICS_BUCKETS;
    uint64_t count = 0;

    for (size_t i = 0; i < METRICS_BUCKETS; i++) {
        count += get(&h->buckets[i]);
        print_value(out, name, "_bucket", labels, str_from(bucket_bounds[i].text), count);
        if (i == traced_in)
            print_exemplar(out, traced);
        buf_addc(out, '\n');
    }
    print_value(out, name, "_sum", labels, STR_NONE, get(&h->sum));
    buf_addc(out, '\n');
    print_value(out, name, "_count", labels, STR_NONE, count);
    buf_addc(out, '\n');
}

struct metrics_sum {
    struct map totals; /* series.identity -> struct total * */
    struct retired_series *retired;
    uint64_t scraper, scrape;
    size_t family, at; /* being printed; the position in `totals` */
    bool has_head;     /* of that family */
};

struct metrics_sum *metrics_sum_new(struct metrics *const *tables, size_t count, struct str scraper,
                                    int64_t now_ms)
{
    struct metrics_sum *m = MEM_NEW(struct metrics_sum);
    struct retired_series *r = count > 0 ? tables[0]->retired : NULL;

    map_init(&m->totals);
    if (r) /* no series moves there meanwhile */
        retired_lock(r);
    for (size_t i = 0; i < count; i++) {
        (void)pthread_mutex_lock(&tables[i]->reading);
        for (struct series *s = first_of(tables[i]); s; s = next_of(s))
            sum_series(&total_for(&m->totals, s)->series, s, s->metrics);
        (void)pthread_mutex_unlock(&tables[i]->reading);
    }
    if (!r)
        return m;
    m->retired = r;
    m->scraper = str_hash(scraper);
    m->scrape = ++r->scrapes;
    scraper_for(r, m->scraper)->asked_ms = now_ms;
    add_retired(&m->totals, r, now_ms);
    retired_unlock(r);
    return m;
}

struct series *metrics_sum_each(const struct metrics_sum *m, size_t *at)
{
    const struct map_entry *e = map_each(&m->totals, at);

    return e ? &((struct total *)e->value)->series : NULL;
}

struct series *metrics_sum_find(const struct metrics_sum *m, const struct series *s)
{
    struct total *t = map_get(&m->totals, key_of(s));

    return t ? &t->series : NULL;
}

void metrics_sum_delivered(const struct metrics_sum *m)
{
    struct retired_series *r = m->retired;

    if (!r)
        return;
    retired_lock(r);
    for (struct scraper *s = r->scrapers; s < r->scrapers + SCRAPERS_MAX; s++) {
        if (s->name == m->scraper)
            s->scrape = MAX(s->scrape, m->scrape);
    }
    retired_unlock(r);
}

void metrics_sum_free(struct metrics_sum *m)
{
    if (!m)
        return;
    free_totals(&m->totals);
    mem_free(m);
}

/* OpenMetrics names a counter without its "_total". */
static void print_head(size_t family, bool is_open, struct buf *out)
{
    struct str name = str_from(families[family].name);

    if (is_open && !families[family].is_histogram)
        name.n -= strlen("_total");
    metric_head_str(out, name, families[family].is_histogram ? STR("histogram") : STR("counter"),
                    str_from(families[family].help));
}

static void print_series(struct series *s, size_t family, bool is_open, struct buf *out)
{
    struct str name = str_from(families[family].name);
    char *value = (char *)s + families[family].at;

    if (families[family].is_histogram) {
        print_histogram(out, name, s->labels, (struct histogram *)(void *)value,
                        is_open && family == STANDARD_DURATION ? &s->http.traced : NULL);
    } else {
        print_value(out, name, "", s->labels, STR_NONE, get((atomic_ullong *)(void *)value));
        buf_addc(out, '\n');
    }
}

bool metrics_sum_print(struct metrics_sum *m, bool is_open, size_t bytes, struct buf *out)
{
    while (m->family < STANDARD_METRICS && out->n < bytes && !out->failed) {
        const struct map_entry *e = map_each(&m->totals, &m->at);
        struct total *t = e ? e->value : NULL;

        if (!t) {
            m->family++;
            m->at = 0;
            m->has_head = false;
        } else if (t->series.metrics & BIT(m->family)) {
            if (!m->has_head)
                print_head(m->family, is_open, out);
            m->has_head = true;
            print_series(&t->series, m->family, is_open, out);
        }
    }
    return m->family < STANDARD_METRICS && !out->failed;
}

void metrics_print(struct metrics *const *tables, size_t count, struct buf *out)
{
    struct metrics_sum *m = metrics_sum_new(tables, count, STR_NONE, 0);

    while (metrics_sum_print(m, false, SIZE_MAX, out))
        continue;
    metrics_sum_free(m);
}

void metrics_print_one(struct buf *out, const char *name, const char *type, const char *help,
                       const char *labels, uint64_t value)
{
    buf_adds(out, metric_head(out, name, type, help));
    if (*labels)
        buf_printf(out, "{%s}", labels);
    buf_printf(out, " %" PRIu64 "\n", value);
}
