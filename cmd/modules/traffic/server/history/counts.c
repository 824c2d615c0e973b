#include "cmd/modules/traffic/server/history/counts.h"

#include <stdlib.h>

#include "cmd/modules/traffic/server/history/scope.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/duration.h"
#include "mesh/format/protobuf.h"

#define DEFAULT_LAST_MS 3600000
#define SECONDS_MAX     ((int64_t)1 << 36)

static const char *const dimension_names[DIMENSIONS] = {
    [BY_CALLER] = "caller",     [BY_SERVICE] = "service", [BY_VERSION] = "version",
    [BY_HOST] = "host",         [BY_ROUTE] = "route",     [BY_STATUS] = "status",
    [BY_INSTANCE] = "instance", [BY_CAUSE] = "cause"};

/* ---- reading a query ---- */

/* An absent parameter leaves *ms as it is. */
static int read_duration(const struct serve_request *r, const char *name, struct arena *a,
                         int64_t *ms, struct err *err)
{
    struct str text;
    int64_t ns;

    if (!reply_query(r, str_from(name), a, &text))
        return 0;
    if (!duration_parse(text, &ns) || ns < 1000000000)
        return err_set(err, ERR_INVALID, "%s: write a duration of 1s or more, such as 15m", name);
    *ms = ns / 1000000;
    return 0;
}

static int read_time(const struct serve_request *r, const char *name, struct arena *a, int64_t *ms,
                     struct err *err)
{
    struct str text;
    int64_t seconds;

    if (!reply_query(r, str_from(name), a, &text))
        return 0;
    if (!str_int(text, 0, SECONDS_MAX, &seconds))
        return err_set(err, ERR_INVALID, "%s: write whole seconds since 1970", name);
    *ms = seconds * 1000;
    return 0;
}

int time_range_read(const struct serve_request *r, struct arena *a, struct time_range *out,
                    struct err *err)
{
    *out = (struct time_range){.from_ms = -1, .to_ms = INT64_MAX};
    if (read_duration(r, "last", a, &out->last_ms, err) ||
        read_time(r, "from", a, &out->from_ms, err) || read_time(r, "to", a, &out->to_ms, err))
        return -1;
    if (out->last_ms && out->from_ms >= 0)
        return err_set(err, ERR_INVALID, "write last or from, not both");
    if (out->to_ms != INT64_MAX && (out->from_ms < 0 || out->from_ms > out->to_ms))
        return err_set(err, ERR_INVALID, "to needs a from that is not later");
    if (!out->last_ms && out->from_ms < 0)
        out->last_ms = DEFAULT_LAST_MS;
    return 0;
}

static int read_by(struct str list, unsigned *by, struct err *err)
{
    struct str name;

    while (str_next(&list, ',', &name)) {
        size_t i = 0;

        while (i < DIMENSIONS && !str_eq(name, str_from(dimension_names[i])))
            i++;
        if (i == DIMENSIONS)
            return err_set(err, ERR_INVALID,
                           "by: write some of caller, service, version, host, instance, route, "
                           "status and cause, with commas between them");
        *by |= 1u << i;
    }
    return 0;
}

int counts_query_read(const struct serve_request *r, struct arena *a, struct counts_query *out,
                      struct err *err)
{
    uint64_t limit = COUNTS_ROWS;
    struct str text;

    *out = (struct counts_query){0};
    if (time_range_read(r, a, &out->range, err) ||
        read_duration(r, "step", a, &out->step_ms, err) ||
        (reply_query(r, STR("by"), a, &text) && read_by(text, &out->by, err)))
        return -1;
    if (reply_query(r, STR("limit"), a, &text) && !str_uint(text, 1, COUNTS_ROWS_MAX, &limit))
        return err_set(err, ERR_INVALID, "limit: write a number from 1 to %u", COUNTS_ROWS_MAX);
    out->limit = out->step_ms ? MIN(limit, COUNTS_SERIES_MAX) : limit;
    if (reply_query(r, STR("reporter"), a, &text) && !str_eq(text, STR("source"))) {
        out->wants_destination = true;
        if (!str_eq(text, STR("destination")))
            return err_set(err, ERR_INVALID, "reporter: write source or destination");
    }
    for (size_t i = 0; i < DIMENSIONS; i++) {
        if (reply_query(r, str_from(dimension_names[i]), a, &text))
            out->filters[i] = text.n ? text : STR("");
    }
    return 0;
}

/* ---- the time covered ---- */

struct time_range time_range_covered(struct time_range wanted, const struct history *h)
{
    int64_t from_ms = wanted.last_ms ? h->now_ms - wanted.last_ms : wanted.from_ms;
    struct time_range t;

    from_ms = MIN(MAX(from_ms, MAX(h->since_ms, h->now_ms - HISTORY_MS)), h->now_ms);
    t = (struct time_range){.from_ms = from_ms,
                            .to_ms = MAX(MIN(wanted.to_ms, h->now_ms), from_ms)};
    if (wanted.to_ms < from_ms || wanted.from_ms > h->now_ms) /* nothing is known of that time */
        return t;
    for (size_t i = 0; i < h->step_count; i++) {
        const struct history_step *s = &h->steps[i];

        if (!history_step_overlaps(s, t.from_ms, MAX(t.to_ms, t.from_ms + 1)))
            continue;
        t.from_ms = MAX(MIN(t.from_ms, s->start_ms), h->since_ms);
        t.to_ms = MIN(MAX(t.to_ms, s->start_ms + s->length_ms), h->now_ms);
    }
    return t;
}

void time_range_write(struct time_range covered, const struct history *h, struct json_writer *w)
{
    json_time(w, "from", covered.from_ms);
    json_time(w, "to", covered.to_ms);
    json_array(w, "gaps");
    for (const struct history_gap *g = h->gaps; g < h->gaps + h->gap_count; g++) {
        if (g->to_ms < covered.from_ms || g->from_ms > covered.to_ms)
            continue;
        json_object(w, NULL);
        json_time(w, "from", MAX(g->from_ms, covered.from_ms));
        json_time(w, "to", MIN(g->to_ms, covered.to_ms));
        json_str_if(w, "host", g->host);
        json_end(w);
    }
    json_end(w);
}

/* ---- summing ---- */

enum {
    POINT_CALLS,
    POINT_FAILED,
    POINT_REFUSED,
    POINT_CLIENT_ERRORS,
    POINT_TRIES,
    POINT_WAITING,
    POINT_SUM_MS,
    POINT_TIMED,
    POINT_P99_MS,
    POINT_VALUES
};

struct row {
    const struct history_key *key; /* any of its keys */
    struct both_ends ends;
    struct call_counts total;
    uint64_t open_now, waiting_now;
    int64_t first_failure_ms, last_failure_ms; /* of the steps with failed or refused calls */
    const struct use *reason;                  /* the key with a cause that has most of those */
    uint64_t step_waiting, most_waiting;       /* in one step; the greatest of these */
    const struct history_step *step;
    uint64_t (*points)[POINT_VALUES]; /* NULL: it has no series */
};

/* How one key of the history contributes to the query. */
struct use {
    struct row *row; /* NULL: the key is not counted */
    bool is_known, is_repeat;
    struct str cause;
    uint64_t failures;
};

struct sum {
    const struct counts_query *query;
    const struct history *history;
    struct time_range range;
    struct arena arena;
    struct map rows;
    struct use *uses; /* by the number of a key */
};

static bool is_party(const struct party *p, struct str wanted)
{
    struct str name = wanted, ns;

    return str_eq(p->name, wanted) ||
           (str_cut(&name, '/', &ns) && str_eq(p->ns, ns) && str_eq(p->name, name));
}

static bool is_wanted(const struct counts_query *q, const struct history_key *k)
{
    for (size_t i = BY_VERSION; i < DIMENSIONS; i++) {
        if (q->filters[i].p && !str_eq(q->filters[i], k->texts[i]))
            return false;
    }
    return (!q->wants_destination || k->name.is_destination) &&
           (!q->filters[BY_CALLER].p || is_party(&k->name.edge.from, q->filters[BY_CALLER])) &&
           (!q->filters[BY_SERVICE].p || is_party(&k->name.edge.to, q->filters[BY_SERVICE]));
}

/* The two ends have routes and causes of their own, so their reports cannot be matched by these. */
static bool can_match_ends(const struct counts_query *q)
{
    return !(q->by & (BIT(BY_ROUTE) | BIT(BY_CAUSE))) && !q->filters[BY_ROUTE].p &&
           !q->filters[BY_CAUSE].p;
}

static struct row *find_row(struct sum *s, const struct history_key *k)
{
    struct row *row;
    struct buf id;

    buf_init(&id, SIZE_MAX);
    for (size_t i = 0; i < DIMENSIONS; i++)
        buf_printf(&id, "%.*s\n", STR_ARG(s->query->by & BIT(i) ? k->texts[i] : STR("")));
    row = map_get(&s->rows, buf_str(&id));
    if (!row) {
        row = ARENA_NEW(&s->arena, struct row);
        row->key = k;
        map_put(&s->rows, buf_str(&id), row);
    }
    buf_done(&id);
    return row;
}

static struct use *use_of(struct sum *s, const struct history_key *k)
{
    struct use *u = &s->uses[k->key.number];
    const struct history_key *seen;

    if (u->is_known)
        return u;
    u->is_known = true;
    u->is_repeat = !s->query->wants_destination && history_is_repeat(s->history, k);
    seen = scope_key(s->query->scope, k, &s->arena);
    if (!seen || !is_wanted(s->query, seen) || (u->is_repeat && !can_match_ends(s->query)))
        return u;
    u->row = find_row(s, seen);
    u->cause = seen->name.cause;
    u->row->open_now += u->is_repeat ? 0 : k->open;
    u->row->waiting_now += u->is_repeat ? 0 : k->waiting;
    return u;
}

static void add_failures(struct use *u, const struct history_step *step, uint64_t count)
{
    struct row *row = u->row;

    if (count == 0 || row->points) /* the series come after the sums */
        return;
    if (row->last_failure_ms == 0)
        row->first_failure_ms = step->start_ms;
    row->last_failure_ms = step->start_ms + step->length_ms;
    u->failures += count;
    if (u->cause.n > 0 && (!row->reason || u->failures > row->reason->failures))
        row->reason = u;
}

static void add_step(struct sum *s, const struct history_step *step)
{
    for (struct protobuf p = protobuf_read(step->list); protobuf_next(&p);) {
        const struct history_key *k = history_key_at(s->history, p.field);
        struct use *u = k ? use_of(s, k) : NULL;
        struct row *row = u ? u->row : NULL;
        struct call_counts c;

        if (!row)
            continue;
        c = (struct call_counts){0};
        call_counts_add_packed(&c, p.text);
        both_ends_add(&row->ends, k, u->is_repeat, &c);
        add_failures(u, step, c.n[COUNTER_FAILED] + c.n[COUNTER_REFUSED]);
        if (u->is_repeat)
            continue;
        row->step_waiting = (row->step == step ? row->step_waiting : 0) + c.n[COUNTER_WAITING];
        row->most_waiting = MAX(row->most_waiting, row->step_waiting);
        row->step = step;
    }
}

static bool is_in_range(const struct sum *s, const struct history_step *step)
{
    const struct time_range *t = &s->range;

    return t->from_ms < t->to_ms &&
           history_step_overlaps(step, t->from_ms, t->to_ms + (t->to_ms == s->history->now_ms));
}

static int compare_rows(const void *a, const void *b)
{
    static const enum counter order[] = {COUNTER_FAILED, COUNTER_WAITING, COUNTER_CALLS};
    const struct row *x = *(struct row *const *)a, *y = *(struct row *const *)b;

    for (size_t i = 0; i < COUNT(order); i++) {
        if (x->total.n[order[i]] != y->total.n[order[i]])
            return x->total.n[order[i]] < y->total.n[order[i]] ? 1 : -1;
    }
    return str_cmp(x->key->key.text, y->key->key.text);
}

/* Returns the rows that have anything to show, the worst first. */
static struct row **sum_rows(struct sum *s, size_t *count)
{
    const struct history *h = s->history;
    const struct map_entry *e;
    struct row **all;

    for (size_t i = 0; i < h->step_count; i++) {
        if (is_in_range(s, &h->steps[i]))
            add_step(s, &h->steps[i]);
    }
    for (uint32_t i = 1; s->range.to_ms == h->now_ms && i < h->keys.end; i++) {
        if (history_key_at(h, i) && history_key_at(h, i)->open > 0)
            (void)use_of(s, history_key_at(h, i)); /* its row shows the open connections */
    }
    all = ARENA_ARRAY(&s->arena, s->rows.count + 1, struct row *);
    *count = 0;
    for (size_t i = 0; (e = map_each(&s->rows, &i));) {
        struct row *row = e->value;
        uint64_t *n = row->total.n;

        both_ends_combine(&row->ends, &row->total);
        n[COUNTER_WAITING] = s->range.to_ms == h->now_ms ? row->waiting_now : row->most_waiting;
        row->open_now = s->range.to_ms == h->now_ms ? row->open_now : 0;
        if (n[COUNTER_CALLS] || n[COUNTER_RETRIED] || n[COUNTER_WAITING] || row->open_now)
            all[(*count)++] = row;
    }
    qsort(all, *count, sizeof(*all), compare_rows);
    return all;
}

/* ---- series ---- */

/* A point holds whole steps of the history, so it is a multiple of the longest. */
static int64_t choose_step(const struct sum *s)
{
    int64_t longest_ms = HISTORY_STEP_MS, length_ms = s->range.to_ms - s->range.from_ms;
    int64_t step_ms = MAX(MIN(s->query->step_ms, HISTORY_MS), length_ms / (COUNTS_POINTS_MAX - 2));

    for (size_t i = 0; i < s->history->step_count; i++) {
        if (is_in_range(s, &s->history->steps[i]))
            longest_ms = MAX(longest_ms, s->history->steps[i].length_ms);
    }
    return (step_ms + longest_ms - 1) / longest_ms * longest_ms;
}

static void put_point(struct row *row, uint64_t *point)
{
    struct call_counts c;

    both_ends_combine(&row->ends, &c);
    point[POINT_CALLS] = c.n[COUNTER_CALLS];
    point[POINT_FAILED] = c.n[COUNTER_FAILED];
    point[POINT_REFUSED] = c.n[COUNTER_REFUSED];
    point[POINT_CLIENT_ERRORS] = c.n[COUNTER_CLIENT_ERRORS];
    point[POINT_TRIES] = c.n[COUNTER_CALLS] + c.n[COUNTER_RETRIED];
    point[POINT_WAITING] = row->most_waiting;
    point[POINT_SUM_MS] = c.n[COUNTER_SUM_MS];
    point[POINT_TIMED] = call_counts_timed(&c);
    point[POINT_P99_MS] = call_counts_quantile(&c, 99);
}

struct series {
    int64_t start_ms, step_ms;
    size_t points;
};

static void sum_series(struct sum *s, struct row **rows, size_t count, const struct series *form)
{
    const struct history *h = s->history;
    size_t next = 0;

    for (size_t i = 0; i < count; i++)
        rows[i]->points = arena_array(&s->arena, form->points, sizeof(*rows[i]->points));
    for (uint32_t i = 0; i < h->keys.end; i++) {
        if (s->uses[i].row && !s->uses[i].row->points)
            s->uses[i].row = NULL;
    }
    for (size_t point = 0; point < form->points; point++) {
        int64_t end_ms = form->start_ms + (int64_t)(point + 1) * form->step_ms;

        for (size_t i = 0; i < count; i++) {
            rows[i]->ends = (struct both_ends){0};
            rows[i]->most_waiting = 0;
            rows[i]->step = NULL;
        }
        for (; next < h->step_count && h->steps[next].start_ms < end_ms; next++) {
            if (is_in_range(s, &h->steps[next]))
                add_step(s, &h->steps[next]);
        }
        for (size_t i = 0; i < count; i++)
            put_point(rows[i], rows[i]->points[point]);
    }
}

/* ---- writing ---- */

static void write_mean(struct json_writer *w, const char *name, uint64_t sum_ms, uint64_t timed)
{
    json_real(w, name, timed ? (double)sum_ms / (double)timed : 0, timed ? 1 : 0);
}

static void write_series(const struct row *row, size_t points, struct json_writer *w)
{
    json_array(w, "series");
    for (size_t i = 0; i < points; i++) {
        const uint64_t *point = row->points[i];

        json_array(w, NULL);
        for (size_t k = 0; k <= POINT_WAITING; k++)
            json_uint(w, NULL, point[k]);
        write_mean(w, NULL, point[POINT_SUM_MS], point[POINT_TIMED]);
        json_uint(w, NULL, point[POINT_P99_MS]);
        json_end(w);
    }
    json_end(w);
}

static void write_names(unsigned by, const struct history_key *k, struct json_writer *w)
{
    for (size_t i = 0; i < DIMENSIONS; i++) {
        if (!(by & BIT(i)))
            continue;
        if (i > BY_SERVICE) {
            json_str(w, dimension_names[i], k->texts[i]);
            continue;
        }
        json_object(w, dimension_names[i]);
        party_write(i == BY_CALLER ? &k->name.edge.from : &k->name.edge.to, w);
        json_end(w);
    }
}

static void write_total(const struct call_counts *c, struct json_writer *w)
{
    uint64_t timed = call_counts_timed(c);

    json_uint(w, "calls", c->n[COUNTER_CALLS]);
    json_uint(w, "failed", c->n[COUNTER_FAILED]);
    json_uint(w, "refused", c->n[COUNTER_REFUSED]);
    json_uint(w, "clientErrors", c->n[COUNTER_CLIENT_ERRORS]);
    json_uint(w, "tries", c->n[COUNTER_CALLS] + c->n[COUNTER_RETRIED]);
    json_uint(w, "failedTries", c->n[COUNTER_FAILED] + c->n[COUNTER_RETRIED]);
    json_uint(w, "waiting", c->n[COUNTER_WAITING]);
    if (c->n[COUNTER_CONNECTIONS] > 0) {
        json_uint(w, "connections", c->n[COUNTER_CONNECTIONS]);
        json_uint(w, "connectionMs", c->n[COUNTER_CONNECTION_MS]);
        json_uint(w, "bytesReceived", c->n[COUNTER_BYTES_RECEIVED]);
        json_uint(w, "bytesSent", c->n[COUNTER_BYTES_SENT]);
    }
    if (timed == 0)
        return;
    write_mean(w, "meanMs", c->n[COUNTER_SUM_MS], timed);
    json_uint(w, "p50Ms", call_counts_quantile(c, 50));
    json_uint(w, "p99Ms", call_counts_quantile(c, 99));
}

static void write_failures(const struct row *row, int64_t now_ms, struct json_writer *w)
{
    if (row->total.n[COUNTER_FAILED] + row->total.n[COUNTER_REFUSED] == 0)
        return;
    json_time(w, "firstFailure", row->first_failure_ms);
    json_time(w, "lastFailure", MIN(row->last_failure_ms, now_ms));
    json_str_if(w, "reason", row->reason ? row->reason->cause : STR_NONE);
}

struct time_range counts_write(const struct counts_query *q, const struct history *h,
                               struct json_writer *w)
{
    struct sum s = {.query = q, .history = h, .range = time_range_covered(q->range, h)};
    struct series form = {0};
    size_t count, shown;
    struct row **rows;

    arena_init(&s.arena);
    map_init(&s.rows);
    s.uses = ARENA_ARRAY(&s.arena, h->keys.end + 1, struct use);
    rows = sum_rows(&s, &count);
    shown = MIN(count, q->limit);
    time_range_write(s.range, h, w);
    json_uint(w, "omitted", count - shown);
    if (q->step_ms) {
        form.step_ms = choose_step(&s);
        form.start_ms = s.range.from_ms - s.range.from_ms % form.step_ms;
        form.points =
            (size_t)((s.range.to_ms - (s.range.to_ms < h->now_ms) - form.start_ms) / form.step_ms) +
            1;
        sum_series(&s, rows, shown, &form);
        json_time(w, "start", form.start_ms);
        json_int(w, "step", form.step_ms / 1000);
    }
    json_array(w, "rows");
    for (size_t i = 0; i < shown; i++) {
        json_object(w, NULL);
        write_names(q->by, rows[i]->key, w);
        write_total(&rows[i]->total, w);
        write_failures(rows[i], h->now_ms, w);
        if (rows[i]->open_now > 0)
            json_uint(w, "open", rows[i]->open_now);
        if (q->step_ms)
            write_series(rows[i], form.points, w);
        json_end(w);
    }
    json_end(w);
    map_done(&s.rows);
    arena_done(&s.arena);
    return s.range;
}
