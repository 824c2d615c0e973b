#include "cmd/modules/traffic/server/history/windows.h"

#include "mesh/format/protobuf.h"

uint64_t connection_bytes(const struct call_counts *c)
{
    return (c->n[COUNTER_BYTES_RECEIVED] + c->n[COUNTER_BYTES_SENT]) /
           MAX(c->n[COUNTER_CONNECTIONS], 1);
}

bool is_abandoned(const struct history_key *k)
{
    return k->name.is_tcp && (history_has_outcome(k, OUTCOME_TUNNEL_DONE) ||
                              history_has_outcome(k, OUTCOME_CLIENT_GONE) ||
                              history_has_outcome(k, OUTCOME_IDLE_TIMEOUT));
}

bool is_departure(const struct history_key *k)
{
    return str_eq(k->name.status, STR("0")) && history_has_outcome(k, OUTCOME_CLIENT_GONE);
}

/* ---- gathering ---- */

static struct window_entry *add_entry(struct call_window *w, const struct history *h,
                                      const struct history_key *k, int64_t start_ms,
                                      struct arena *a)
{
    struct window_entry *e = ARENA_NEW(a, struct window_entry);

    e->key = k;
    e->is_repeat = history_is_repeat(h, k);
    e->first_ms = k->first_ms < start_ms + HISTORY_STEP_MS ? MAX(k->first_ms, start_ms) : start_ms;
    e->next = map_put(&w->services, k->texts[BY_SERVICE], e);
    return e;
}

static void add_sample(struct window_entry *e, const struct history_step *s, struct str packed,
                       int64_t to_ms, struct arena *a)
{
    struct window_sample *sample = ARENA_NEW(a, struct window_sample);
    uint64_t slow_before = call_counts_slower(&e->counts, WINDOW_SLOW_MS);
    int64_t end_ms = MIN(s->start_ms + s->length_ms, to_ms);

    *sample = (struct window_sample){s, packed, e->samples};
    e->samples = sample;
    call_counts_add_packed(&e->counts, packed);
    if (call_counts_slower(&e->counts, WINDOW_SLOW_MS) > slow_before)
        e->slow_steps |= 1u << (s->start_ms / HISTORY_STEP_MS % 32);
    e->last_ms = e->key->last_ms >= s->start_ms ? MIN(e->key->last_ms, end_ms) : end_ms;
}

void call_window_init(struct call_window *w, const struct history *h, int64_t length_ms,
                      int64_t to_ms, struct arena *a)
{
    struct window_entry **entries = ARENA_ARRAY(a, h->keys.end + 1, struct window_entry *);

    *w = (struct call_window){.from_ms = to_ms, .to_ms = to_ms};
    map_init(&w->services);
    for (const struct history_step *s = h->steps; s && s < h->steps + h->step_count; s++) {
        if (!history_step_overlaps(s, to_ms - length_ms, to_ms + (to_ms == h->now_ms)))
            continue;
        w->from_ms = MIN(w->from_ms, s->start_ms);
        for (struct protobuf p = protobuf_read(s->list); protobuf_next(&p);) {
            const struct history_key *k = history_key_at(h, p.field);

            if (!k)
                continue;
            if (!entries[p.field])
                entries[p.field] = add_entry(w, h, k, s->start_ms, a);
            add_sample(entries[p.field], s, p.text, to_ms, a);
        }
    }
    w->has_gap = history_has_gap(h, w->from_ms, to_ms);
}

void call_window_done(struct call_window *w)
{
    map_done(&w->services);
}

struct window_entry *window_entries(const struct call_window *w, const struct party *service)
{
    struct window_entry *first;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    history_party_text(service, &text);
    first = map_get(&w->services, buf_str(&text));
    buf_done(&text);
    return first;
}

struct call_counts window_sample_counts(const struct window_sample *s)
{
    struct call_counts c = {0};

    call_counts_add_packed(&c, s->packed);
    return c;
}

/* ---- parts ---- */

bool window_part_has(const struct window_part *p, const struct history_key *k)
{
    return str_eq(k->texts[p->by], p->key->texts[p->by]);
}

/* Add the served calls that only the destination has counted. A caller's agent loses its last
 * counts when it restarts, and the failures that follow would look like nearly all calls. */
static void add_lost_calls(struct window_part *p)
{
    uint64_t *n = p->counts.n, arrived = calls_served(&p->arrived),
             reported = calls_served(&p->counts) + n[COUNTER_FAILED] + n[COUNTER_RETRIED] -
                        MIN(p->arrived.n[COUNTER_FAILED], n[COUNTER_FAILED] + n[COUNTER_RETRIED]);

    if (p->by != BY_ROUTE && arrived > reported)
        n[COUNTER_CALLS] += arrived - reported;
}

struct window_part *window_split(const struct call_window *w, const struct window_entry *entries,
                                 enum dimension by, struct arena *a)
{
    struct window_part *first = NULL;
    struct map parts;

    map_init(&parts);
    for (const struct window_entry *e = entries; e; e = e->next) {
        struct window_part *p = map_get(&parts, e->key->texts[by]);

        if (!p) {
            p = ARENA_NEW(a, struct window_part);
            *p = (struct window_part){.by = by, .key = e->key, .next = first};
            map_put(&parts, e->key->texts[by], first = p);
        }
        both_ends_add(&p->ends, e->key, e->is_repeat, &e->counts);
        if (e->key->name.is_destination)
            call_counts_add(&p->arrived, &e->counts);
        p->slow_steps |= e->is_repeat ? 0 : e->slow_steps;
        p->has_cause = p->has_cause || e->key->name.cause.n > 0;
    }
    for (struct window_part *p = first; p; p = p->next) {
        both_ends_combine(&p->ends, &p->counts);
        if (w->has_gap)
            add_lost_calls(p);
    }
    map_done(&parts);
    return first;
}
