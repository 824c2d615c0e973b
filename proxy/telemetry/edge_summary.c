#include "proxy/telemetry/edge_summary.h"

#include <math.h>

#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "proxy/telemetry/metrics.h"
#include "proxy/wire/grpc_status.h"

struct row_key {
    struct str caller, address, service, version;
    int64_t age_s;
    bool is_inbound, is_tcp;
};

struct row {
    struct row_key key;
    double requests, failed, refused, plaintext, sum_ms, retries, broken;
    double *latency; /* RECORD_LATENCY_BUCKETS, or NULL */
    uint64_t open, records;
    bool is_estimated;
};

struct summary {
    const struct record_query *query;
    struct arena arena;
    struct map rows;
    int64_t now_ms, span_s, oldest_ms;
    double weight; /* how many calls each record of this worker stands for */
    uint64_t missed;
};

/* Returns NULL if there is no room. */
static struct row *find_row(struct summary *s, const struct row_key *k)
{
    struct str text = arena_printf(&s->arena, "%d%d%lld\n%.*s\n%.*s\n%.*s\n%.*s", k->is_inbound,
                                   k->is_tcp, (long long)k->age_s, STR_ARG(k->caller),
                                   STR_ARG(k->address), STR_ARG(k->version), STR_ARG(k->service));
    struct row *row = map_get(&s->rows, text);

    if (row)
        return row;
    if (s->rows.count == EDGE_ROWS_MAX) {
        s->missed++;
        return NULL;
    }
    row = ARENA_NEW(&s->arena, struct row);
    row->key = *k;
    row->key.caller = arena_str(&s->arena, k->caller);
    row->key.address = arena_str(&s->arena, k->address);
    row->key.service = arena_str(&s->arena, k->service);
    row->key.version = arena_str(&s->arena, k->version);
    map_put(&s->rows, text, row);
    return row;
}

/* ---- calls that have ended ---- */

/* Older calls share a row for each step. */
static int64_t round_age(int64_t age_ms)
{
    int64_t s = MAX(age_ms, 0) / 1000;

    return s < EDGE_RECENT_S ? s
                             : MAX(s / EDGE_STEP_S * EDGE_STEP_S + EDGE_STEP_S / 2, EDGE_RECENT_S);
}

/* A call that reached no endpoint has had no chance to use mutual TLS. */
static bool was_plaintext(const struct record *r)
{
    return !r->is_mutual && (r->outcome == OUTCOME_ANSWERED || r->outcome == OUTCOME_TUNNEL_DONE ||
                             (r->is_inbound && r->is_request));
}

/* A refused connection is just closed, and some refusals have the status of a failure. */
static bool looks_broken(const struct record *r)
{
    return !r->is_request || r->status >= 500 || r->grpc_status == GRPC_UNAVAILABLE;
}

static void count_record(void *arg, const struct record *r)
{
    struct summary *s = arg;
    char ip[ADDR_TEXT_MAX];
    struct row_key key = {.caller = record_text(r, RECORD_CALLER),
                          .service = record_text(r, RECORD_SERVICE),
                          .version = record_text(r, RECORD_VERSION),
                          .age_s = round_age(s->now_ms - record_end_ms(r)),
                          .is_inbound = r->is_inbound,
                          .is_tcp = !r->is_request};
    struct row *row;

    s->oldest_ms = MIN(s->oldest_ms, record_end_ms(r));
    if (key.age_s >= EDGE_SPAN_S || r->outcome == OUTCOME_SNIFF_EOF || !record_matches(r, s->query))
        return;
    if (r->is_inbound && r->caller.family)
        key.address = str_from(addr_format_ip(&r->caller, ip));
    row = find_row(s, &key);
    if (!row)
        return;
    row->is_estimated = row->is_estimated || s->weight > 1;
    row->records++;
    row->requests += s->weight;
    if (!r->is_inbound && r->tries > 1)
        row->retries += s->weight * (r->tries - 1);
    if (r->is_inbound && record_was_refused(r) && looks_broken(r))
        row->broken += s->weight;
    if (record_was_refused(r))
        row->refused += s->weight;
    else if (r->has_failed)
        row->failed += s->weight;
    if (was_plaintext(r))
        row->plaintext += s->weight;
    if (key.is_tcp)
        return;
    row->sum_ms += s->weight * r->duration_ms;
    if (key.age_s >= EDGE_RECENT_S)
        return;
    if (!row->latency)
        row->latency = ARENA_ARRAY(&s->arena, RECORD_LATENCY_BUCKETS, double);
    row->latency[record_latency_bucket(r->duration_ms)] += s->weight;
}

static void count_worker(struct summary *s, const struct recorder *r, uint64_t from, uint64_t to)
{
    uint64_t lost = recorder_lost(r, from);

    s->weight = 1;
    if (s->query->has_after && from + lost < to)
        s->weight = (double)(to - from) / (double)(to - from - lost);
    s->oldest_ms = s->now_ms;
    recorder_each(&r->all, from, to, count_record, s);
    if (lost > 0)
        s->span_s = MIN(s->span_s, (s->now_ms - s->oldest_ms) / 1000 + 1);
}

/* ---- connections that are open ---- */

/* The value of a label of a series; empty if it is unknown. Quotes within values are escaped, so
 * `start` cannot match there. */
static struct str label_of(struct str labels, struct str start)
{
    struct str value;
    size_t at;

    if (!str_find(labels, start, &at))
        return STR_NONE;
    labels = str_sub(labels, at + start.n, labels.n);
    return str_cut(&labels, '"', &value) && !str_eq(value, STR("unknown")) ? value : STR_NONE;
}

static void count_open(void *arg, struct str labels, uint64_t open)
{
    struct summary *s = arg;
    struct row_key key = {.caller = label_of(labels, STR(",source_workload=\"")),
                          .service = label_of(labels, STR(",destination_service=\"")),
                          .version = label_of(labels, STR(",destination_version=\"")),
                          .is_tcp = true};
    struct row *row;

    /* The labels have no address, so a member without a name cannot be matched with its report. */
    key.is_inbound = !str_starts(labels, STR("reporter=\"source\""));
    if (key.is_inbound && key.caller.n == 0 &&
        !str_eq(label_of(labels, STR(",connection_security_policy=\"")), STR("none")))
        return;
    if (key.service.n == 0)
        return;
    row = find_row(s, &key);
    if (row)
        row->open += open;
}

/* ---- the response ---- */

static void write_count(struct json_writer *w, const char *name, double count)
{
    if (count >= 0.5)
        json_int(w, name, llround(count));
}

static void write_row(const struct summary *s, const struct row *row, struct json_writer *w)
{
    json_object(w, NULL);
    json_cstr(w, "reporter", row->key.is_inbound ? "destination" : "source");
    json_str_if(w, "caller", row->key.caller);
    json_str_if(w, "address", row->key.address);
    json_str(w, "service", row->key.service);
    json_str_if(w, "version", row->key.version);
    json_flag(w, "tcp", row->key.is_tcp);
    json_int(w, "age", row->key.age_s);
    if (!s->query->has_after)
        json_int(w, "span", s->span_s);
    write_count(w, "requests", row->requests);
    write_count(w, "failed", row->failed);
    write_count(w, "refused", row->refused);
    write_count(w, "plaintext", row->plaintext);
    write_count(w, "retries", row->retries);
    write_count(w, "broken", row->broken);
    write_count(w, "sumMs", row->sum_ms);
    write_count(w, "open", (double)row->open);
    json_flag(w, "estimated", row->is_estimated);
    if (row->is_estimated)
        json_uint(w, "records", row->records);
    json_array(w, "latency");
    for (size_t i = 0; row->latency && i < RECORD_LATENCY_BUCKETS; i++) {
        if (row->latency[i] < 0.5)
            continue;
        json_array(w, NULL);
        json_uint(w, NULL, record_latency_bounds[i]);
        write_count(w, NULL, row->latency[i]);
        json_end(w);
    }
    json_end(w);
    json_end(w);
}

void edge_summary_run(const struct record_query *q, struct recorder *const *recorders,
                      struct metrics *const *tables, size_t count, struct buf *json)
{
    struct summary s = {.query = q, .now_ms = clock_wall_ms(), .span_s = EDGE_SPAN_S};
    struct json_writer w = json_writer(json);
    uint64_t next[LIMIT_WORKERS] = {0};
    const struct map_entry *e;

    arena_init(&s.arena);
    map_init(&s.rows);
    metrics_open_connections(tables, count, count_open, &s);
    for (size_t i = 0; i < count; i++) {
        next[i] = recorder_count(recorders[i]);
        count_worker(&s, recorders[i], record_query_cursor(q, recorders[i], i), next[i]);
    }
    json_object(&w, NULL);
    json_array(&w, "services");
    for (size_t i = 0; (e = map_each(&s.rows, &i));)
        write_row(&s, e->value, &w);
    json_end(&w);
    record_query_print_cursor(next, count, &w);
    json_uint(&w, "missed", s.missed);
    json_end(&w);
    map_done(&s.rows);
    arena_done(&s.arena);
}
