#include "proxy/telemetry/metrics/metrics_growth.h"

#include "mesh/base/bounded.h"
#include "proxy/telemetry/metrics/metric_labels.h"
#include "proxy/telemetry/metrics/metrics_parts.h"

#define COUNTERS_MAX (1 + 3 * (METRICS_BUCKETS + 1))

struct counters {
    atomic_ullong *at[COUNTERS_MAX];
    size_t count;
};

static void list_counter(struct counters *c, atomic_ullong *counter)
{
    NEXT_SLOT(c->at, c->count, COUNTERS_MAX) = counter;
}

static void list_histogram(struct counters *c, struct histogram *h)
{
    for (size_t i = 0; i < METRICS_BUCKETS; i++)
        list_counter(c, &h->buckets[i]);
    list_counter(c, &h->sum);
}

/* Their order is part of the format, which agents of different releases exchange. */
static struct counters counters_of(struct series *s)
{
    struct counters c = {0};

    switch (s->kind) {
    case SERIES_HTTP:
        list_counter(&c, &s->http.requests);
        list_histogram(&c, &s->http.duration_ms);
        list_histogram(&c, &s->http.request_bytes);
        list_histogram(&c, &s->http.response_bytes);
        break;
    case SERIES_MESSAGES:
        list_counter(&c, &s->messages.requests);
        list_counter(&c, &s->messages.responses);
        break;
    case SERIES_TCP:
        list_counter(&c, &s->tcp.opened);
        list_counter(&c, &s->tcp.closed);
        list_counter(&c, &s->tcp.sent);
        list_counter(&c, &s->tcp.received);
        break;
    }
    return c;
}

/* A sum falls when the table of retired series overflows. */
static void write_series(struct series *now, struct series *before, struct buf *out)
{
    const struct counters to = counters_of(now), from = counters_of(before);
    uint64_t growth[COUNTERS_MAX] = {0};
    bool has_grown = false;

    for (size_t i = 0; i < MIN(to.count, from.count); i++) {
        growth[i] = get(to.at[i]) - MIN(get(to.at[i]), get(from.at[i]));
        has_grown |= growth[i] > 0;
    }
    if (!has_grown)
        return;
    buf_printf(out, "%u %u", (unsigned)now->kind, now->metrics);
    for (size_t i = 0; i < to.count; i++)
        buf_printf(out, "%c%llu", i == 0 ? ' ' : ',', (unsigned long long)growth[i]);
    buf_printf(out, " %.*s\n", STR_ARG(now->labels));
}

void metrics_growth_write(struct metrics *const *tables, size_t count, struct metrics_sum **last,
                          int64_t now_ms, struct buf *out)
{
    struct metrics_sum *sum = metrics_sum_new(tables, count, STR("successor"), now_ms);
    struct series *s;

    for (size_t i = 0; *last && (s = metrics_sum_each(sum, &i));) {
        struct series none = {.kind = s->kind}, *before = metrics_sum_find(*last, s);

        write_series(s, before ? before : &none, out);
    }
    metrics_sum_free(*last);
    *last = sum;
}

static bool cut_number(struct str *rest, uint64_t max, uint64_t *out)
{
    struct str text;

    return str_cut(rest, ' ', &text) && str_uint(text, 0, max, out);
}

static bool read_series(struct str line, struct series *out)
{
    uint64_t kind, metrics, value;
    struct str counts, text;
    struct counters c;

    if (!cut_number(&line, SERIES_TCP, &kind) || !cut_number(&line, UINT16_MAX, &metrics) ||
        !str_cut(&line, ' ', &counts))
        return false;
    out->kind = (enum series_kind)kind;
    out->metrics = (unsigned)metrics & metrics_of_kind[kind];
    out->labels = line;
    out->identity = metric_labels_identity(out->kind, line);
    c = counters_of(out);
    for (size_t i = 0; i < c.count; i++) {
        if (!str_next(&counts, ',', &text) || !str_uint(text, 0, UINT64_MAX, &value))
            return false;
        add(c.at[i], value);
    }
    return counts.n == 0;
}

void metrics_growth_read(struct retired_series *r, struct str text, int64_t now_ms)
{
    struct str line;

    retired_lock(r);
    while (str_cut(&text, '\n', &line)) {
        struct series s = {.kind = SERIES_HTTP};

        if (read_series(line, &s))
            retired_add_live(r, &s, now_ms);
    }
    retired_unlock(r);
}
