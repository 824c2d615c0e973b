#include "cmd/modules/traffic/server/history/edges.h"

#include "cmd/modules/traffic/server/history/scope.h"
#include "mesh/format/protobuf.h"

#define MINUTES   60
#define MINUTE_MS 60000

struct counts {
    float requests, failed, refused, plaintext, timed, sum_ms;
    float retries, broken; /* see call_counts.h */
};

/* What the agents at one end of an edge have reported. */
struct end {
    uint64_t open, waiting;
    struct counts present, hour;
    float latency[LATENCY_BUCKETS]; /* of the present */
    struct counts *minutes;         /* NULL: they are not wanted */
};

struct edge {
    struct edge_name name;
    bool has_http;
    struct end source, destination;
};

struct edges {
    const struct history *history;
    const struct edges_filter *filter;
    struct arena arena;
    struct map by_name;
    struct end **ends; /* by the number of a key; NULL: it is not wanted */
    size_t strangers;
    int64_t hour_ms, present_ms; /* when they begin */
    bool is_complete;
};

/* ---- summing ---- */

static bool is_stranger(const struct party *p)
{
    return p->kind == PARTY_ADDRESS || p->kind == PARTY_UNKNOWN;
}

static bool is_wanted(const struct party *p, const struct edges_filter *f)
{
    return (f->ns.n == 0 || str_eq(p->ns, f->ns)) && (f->name.n == 0 || str_eq(p->name, f->name));
}

static struct str text_of(const struct edge_name *n, struct arena *a)
{
    return arena_printf(a, "%d%d%.*s\n%.*s\n%.*s", n->from.kind, n->to.kind,
                        STR_ARG(party_key(&n->from, a)), STR_ARG(party_key(&n->to, a)),
                        STR_ARG(n->version));
}

/* Returns NULL if there is no room. */
static struct edge *find_edge(struct edges *all, struct edge_name name)
{
    struct edge *e = map_get(&all->by_name, text_of(&name, &all->arena));

    if (!e && all->strangers >= EDGES_STRANGERS_MAX) {
        name.from.name = is_stranger(&name.from) ? STR("other") : name.from.name;
        name.to.name = is_stranger(&name.to) ? STR("other") : name.to.name;
        e = map_get(&all->by_name, text_of(&name, &all->arena));
    }
    if (e || all->by_name.count >= EDGES_MAX)
        return e;
    e = ARENA_NEW(&all->arena, struct edge);
    e->name = name;
    if (all->filter->with_history) {
        e->source.minutes = ARENA_ARRAY(&all->arena, MINUTES, struct counts);
        e->destination.minutes = ARENA_ARRAY(&all->arena, MINUTES, struct counts);
    }
    all->strangers += is_stranger(&name.from) || is_stranger(&name.to);
    map_put(&all->by_name, text_of(&name, &all->arena), e);
    return e;
}

static void add_key(struct edges *all, const struct history_key *k)
{
    struct edge_name name = k->name.edge;
    struct edge *e;
    struct end *end;

    if (k->key.used < all->hour_ms || !scope_edge(all->filter->scope, &name) ||
        (!is_wanted(&name.from, all->filter) && !is_wanted(&name.to, all->filter)))
        return;
    e = find_edge(all, name);
    all->is_complete = all->is_complete && e;
    if (!e)
        return;
    e->has_http = e->has_http || !k->name.is_tcp;
    end = all->ends[k->key.number] = k->name.is_destination ? &e->destination : &e->source;
    end->open += k->open;
    end->waiting += k->waiting;
}

static void add_counts(struct counts *to, const struct call_counts *c)
{
    to->requests += (float)c->n[COUNTER_CALLS];
    to->failed += (float)c->n[COUNTER_FAILED];
    to->refused += (float)c->n[COUNTER_REFUSED];
    to->plaintext += (float)c->n[COUNTER_PLAINTEXT];
    to->timed += (float)call_counts_timed(c);
    to->sum_ms += (float)c->n[COUNTER_SUM_MS];
    to->retries += (float)c->n[COUNTER_RETRIES];
    to->broken += (float)c->n[COUNTER_BROKEN];
}

static void add_step(struct edges *all, const struct history_step *s, bool is_present)
{
    int64_t minute = MIN((s->start_ms - all->hour_ms) / MINUTE_MS, MINUTES - 1);

    for (struct protobuf p = protobuf_read(s->list); protobuf_next(&p);) {
        struct end *end = p.field < all->history->keys.end ? all->ends[p.field] : NULL;
        struct call_counts c;

        if (!end)
            continue;
        c = (struct call_counts){0};
        call_counts_add_packed(&c, p.text);
        add_counts(&end->hour, &c);
        if (end->minutes)
            add_counts(&end->minutes[MAX(minute, 0)], &c);
        if (!is_present)
            continue;
        add_counts(&end->present, &c);
        for (size_t i = 0; i < LATENCY_BUCKETS; i++)
            end->latency[i] += (float)c.n[COUNTER_LATENCY + i];
    }
}

/* The current rates are computed from the last two steps. */
static void add_steps(struct edges *all)
{
    const struct history *h = all->history;
    int64_t from_ms = (h->now_ms / HISTORY_STEP_MS - 1) * HISTORY_STEP_MS;

    all->present_ms = from_ms;
    for (const struct history_step *s = h->steps; s && s < h->steps + h->step_count; s++) {
        if (history_step_overlaps(s, all->hour_ms, h->now_ms + 1))
            add_step(all, s, s->start_ms >= from_ms);
        if (s->start_ms == from_ms)
            all->present_ms -= s->early_ms;
    }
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

static void write_present(const struct edges *all, const struct edge *e, struct json_writer *w)
{
    const struct counts *source = &e->source.present, *destination = &e->destination.present;
    const struct end *timed =
        is_timed_by_source(source, destination) ? &e->source : &e->destination;
    const struct counts c = combine(source, destination);

    json_object(w, "rate");
    write_counts(w, &c, seconds_between(all->present_ms, all->history->now_ms), -1);
    json_end(w);
    json_array(w, "latency");
    for (size_t k = 0; k < LATENCY_BUCKETS; k++) {
        if (timed->latency[k] == 0)
            continue;
        json_array(w, NULL);
        json_uint(w, NULL, latency_bounds[k]);
        json_real(w, NULL, timed->latency[k], 0);
        json_end(w);
    }
    json_end(w);
}

static void write_minutes(const struct edges *all, const struct edge *e, struct json_writer *w)
{
    const struct history *h = all->history;

    json_array(w, "history");
    for (int64_t m = 0; m < MINUTES; m++) {
        const struct counts c = combine(&e->source.minutes[m], &e->destination.minutes[m]);
        int64_t from_ms = all->hour_ms + m * MINUTE_MS, to_ms = MIN(from_ms + MINUTE_MS, h->now_ms);
        double seconds = seconds_between(from_ms, to_ms);

        if (c.requests == 0 && (to_ms <= h->since_ms || history_has_gap(h, from_ms, to_ms))) {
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

static void write_edge(const struct edges *all, const struct edge *e, struct json_writer *w)
{
    /* The ends may put a call into different minutes, so their totals are combined. */
    const struct counts hour = combine(&e->source.hour, &e->destination.hour);

    json_object(w, NULL);
    json_object(w, "from");
    party_write(&e->name.from, w);
    json_end(w);
    json_object(w, "to");
    party_write(&e->name.to, w);
    json_end(w);
    json_str_if(w, "version", e->name.version);
    json_flag(w, "tcp", !e->has_http);
    json_uint(w, "open", MAX(e->source.open, e->destination.open));
    json_uint(w, "waiting", MAX(e->source.waiting, e->destination.waiting));
    write_present(all, e, w);
    json_object(w, "hour");
    write_counts(w, &hour, 1, 0);
    json_end(w);
    if (all->filter->with_history)
        write_minutes(all, e, w);
    json_end(w);
}

bool edges_write(const struct history *h, const struct edges_filter *filter, struct json_writer *w)
{
    struct edges all = {.history = h,
                        .filter = filter,
                        .hour_ms = (h->now_ms / MINUTE_MS - MINUTES + 1) * MINUTE_MS,
                        .is_complete = true};
    const struct map_entry *e;

    arena_init(&all.arena);
    map_init(&all.by_name);
    all.ends = ARENA_ARRAY(&all.arena, h->keys.end + 1, struct end *);
    for (uint32_t i = 1; i < h->keys.end; i++) {
        if (history_key_at(h, i))
            add_key(&all, history_key_at(h, i));
    }
    add_steps(&all);
    for (size_t i = 0; (e = map_each(&all.by_name, &i));)
        write_edge(&all, e->value, w);
    map_done(&all.by_name);
    arena_done(&all.arena);
    return all.is_complete;
}
