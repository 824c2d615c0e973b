#include "cmd/modules/traffic/server/detect/baseline.h"

#include <stddef.h>

#include "mesh/format/protobuf.h"

#define LAG_MS 180000 /* a fault is found within this time */
/* calls that wait this soon after a service's first call count towards its baseline */
#define FIRST_MS 20000
#define HOUR_MS  3600000

static const struct {
    const char *name;
    size_t at;
} members[] = {
    {"perHour", offsetof(struct baseline, per_hour)},
    {"medianMs", offsetof(struct baseline, median_ms)},
    {"promptPerHour", offsetof(struct baseline, prompt_per_hour)},
    {"busyMs", offsetof(struct baseline, busy_ms)},
    {"tailMs", offsetof(struct baseline, tail_ms)},
    {"waiting", offsetof(struct baseline, waiting)},
    {"heldAge", offsetof(struct baseline, held_age)},
    {"connectionBytes", offsetof(struct baseline, connection_bytes)},
    {"connectionMs", offsetof(struct baseline, connection_ms)},
};

static uint32_t clamp(uint64_t n)
{
    return (uint32_t)MIN(n, UINT32_MAX);
}

static uint32_t hourly(uint64_t calls, int64_t length_ms)
{
    return clamp(MIN(calls, UINT32_MAX) * HOUR_MS / (uint64_t)MAX(length_ms, 1000));
}

/* Return the end of the period that the baseline covers. */
static int64_t early_end_ms(const struct past *p, int64_t at_ms)
{
    int64_t end_ms = MAX(at_ms - LAG_MS, p->first_ms + (at_ms - p->first_ms) / 4);

    return end_ms - end_ms % HISTORY_STEP_MS;
}

static bool is_early(const struct past *p, const struct history_step *s, int64_t at_ms)
{
    return s->start_ms + s->length_ms <= early_end_ms(p, at_ms);
}

static void add_waiting(struct past *p, const struct history_step *s, const struct history_key *k,
                        const struct call_counts *c)
{
    p->waiting = (p->waiting_step == s ? p->waiting : 0) + c->n[COUNTER_WAITING];
    p->waiting_step = s;
    p->usual.waiting = MAX(p->usual.waiting, clamp(p->waiting));
    if (is_departure(k))
        p->usual.held_age = MAX(p->usual.held_age, call_counts_overdue_age(c));
}

static uint64_t next_size(uint64_t size)
{
    return size + size / 2 + 1;
}

static size_t class_of(uint64_t value)
{
    size_t i = 0;

    for (uint64_t size = next_size(0); size <= value && i + 1 < BASELINE_SIZES;
         size = next_size(size))
        i++;
    return i;
}

/* Return the lower bound of the bucket that contains the 10th percentile. */
static uint32_t find_low_size(const uint64_t *classes, uint64_t count)
{
    uint64_t size = 0, seen = classes[0];

    for (size_t i = 1; i < BASELINE_SIZES && seen < (count + 9) / 10; i++) {
        seen += classes[i];
        size = next_size(size);
    }
    return clamp(size);
}

/* Only sums are counted, so the connections of one step and key are taken to be alike. */
static void add_connections(struct past *p, const struct call_counts *c)
{
    uint64_t count = c->n[COUNTER_CONNECTIONS];

    if (count == 0)
        return;
    p->by_bytes[class_of(connection_bytes(c))] += count;
    p->by_ms[class_of(c->n[COUNTER_CONNECTION_MS] / count)] += count;
}

/* The steps come in the order of time. */
static void add(struct past *p, const struct history_step *s, const struct history_key *k,
                const struct call_counts *c, int64_t at_ms)
{
    bool is_served = calls_served(c) > 0;
    int64_t end_ms = MIN(s->start_ms + s->length_ms, at_ms);

    if (p->first_ms == 0)
        p->first_ms = k->first_ms < end_ms ? MAX(k->first_ms, s->start_ms) : s->start_ms;
    if (is_early(p, s, at_ms) || s->start_ms < p->first_ms + FIRST_MS)
        add_waiting(p, s, k, c);
    if (is_served)
        p->answer_age = MAX(p->answer_age, call_counts_overdue_age(c));
    if (!is_early(p, s, at_ms) && p->last_step != s && p->served.n[COUNTER_CALLS] >= BASELINE_CALLS)
        return;
    p->last_step = s;
    p->until_ms = end_ms;
    p->unserved += is_early(p, s, at_ms) ? c->n[COUNTER_CALLS] - calls_served(c) : 0;
    if (!is_served)
        return;
    call_counts_add(&p->served, c);
    add_connections(p, c);
}

static void finish(struct past *p, int64_t at_ms)
{
    uint64_t calls = p->served.n[COUNTER_CALLS], slow;
    int64_t until_ms = MAX(p->until_ms, at_ms - LAG_MS);

    p->is_young = p->until_ms > at_ms - LAG_MS;
    p->unserved_per_hour = hourly(p->unserved, early_end_ms(p, at_ms) - p->first_ms);
    if (calls < BASELINE_CALLS) {
        p->usual = (struct baseline){0};
        return;
    }
    p->usual.per_hour = hourly(calls, until_ms - p->first_ms);
    p->usual.median_ms = call_counts_quantile(&p->served, 50);
    slow = call_counts_slower(&p->served, clamp(2 * (uint64_t)p->usual.median_ms));
    p->usual.prompt_per_hour = hourly(call_counts_timed(&p->served) - slow, until_ms - p->first_ms);
    p->usual.busy_ms =
        clamp(p->served.n[COUNTER_SUM_MS] / (uint64_t)MAX((until_ms - p->first_ms) / 1000, 1));
    p->usual.tail_ms = call_counts_percentile(&p->served, 99);
    if (p->served.n[COUNTER_CONNECTIONS] < BASELINE_CALLS)
        return;
    p->usual.connection_bytes = find_low_size(p->by_bytes, p->served.n[COUNTER_CONNECTIONS]);
    p->usual.connection_ms = find_low_size(p->by_ms, p->served.n[COUNTER_CONNECTIONS]);
}

/* Return an array that maps each key number to the struct past of its service, or to NULL. */
static struct past **index_keys(const struct history *h, const struct map *pasts, struct arena *a)
{
    struct past **by_number = ARENA_ARRAY(a, h->keys.end + 1, struct past *);

    for (uint32_t i = 1; i < h->keys.end; i++) {
        const struct history_key *k = history_key_at(h, i);

        if (k && !history_is_repeat(h, k))
            by_number[i] = map_get(pasts, k->texts[BY_SERVICE]);
    }
    return by_number;
}

void baseline_gather(const struct history *h, int64_t at_ms, const struct map *pasts,
                     struct arena *a)
{
    const struct map_entry *e;
    struct past **by_number;

    if (pasts->count == 0)
        return;
    by_number = index_keys(h, pasts, a);
    for (const struct history_step *s = h->steps; s && s < h->steps + h->step_count; s++) {
        if (!history_step_overlaps(s, at_ms - BASELINE_MS, at_ms + (at_ms == h->now_ms)))
            continue;
        for (struct protobuf p = protobuf_read(s->list); protobuf_next(&p);) {
            struct call_counts c;

            if (p.field >= h->keys.end || !by_number[p.field])
                continue;
            c = (struct call_counts){0};
            call_counts_add_packed(&c, p.text);
            add(by_number[p.field], s, history_key_at(h, p.field), &c, at_ms);
        }
    }
    for (size_t i = 0; (e = map_each(pasts, &i));)
        finish(e->value, at_ms);
}

uint64_t baseline_calls(uint32_t per_hour, int64_t length_ms)
{
    return (uint64_t)per_hour * (uint64_t)MIN(MAX(length_ms, 0), HISTORY_DAY_MS) / HOUR_MS;
}

void baseline_write(const struct baseline *u, struct json_writer *w)
{
    for (size_t i = 0; i < COUNT(members); i++) {
        uint32_t value;

        memcpy(&value, (const char *)u + members[i].at, sizeof(value));
        json_uint(w, members[i].name, value);
    }
}

struct baseline baseline_read(const struct node *n)
{
    struct baseline u = {0};

    for (size_t i = 0; n && i < COUNT(members); i++) {
        uint64_t number;
        uint32_t value;

        if (!str_uint(node_text(n, members[i].name), 0, UINT32_MAX, &number))
            continue;
        value = (uint32_t)number;
        memcpy((char *)&u + members[i].at, &value, sizeof(value));
    }
    return u;
}
