#include "proxy/telemetry/calls/call_summary.h"

#include "mesh/format/protobuf.h"
#include "proxy/telemetry/calls/call_journal.h"
#include "proxy/telemetry/calls/call_json.h"
#include "proxy/telemetry/metrics/metrics.h"

#define STEP_MS   10000 /* periods that end within one step share their rows */
#define ANSWER_MS 60000 /* an answer covers at least this much, if there is more */

/* A cursor has these numbers. */
enum { CURSOR_EPOCH, CURSOR_PERIOD, CURSOR_WALL_MS, CURSOR_NUMBERS };

struct row {
    struct str key;
    struct call_counts counts;
    int64_t start_ms, end_ms;
    bool is_current;
};

struct summary {
    const struct record_query *query;
    const struct call_journal *journal;
    struct summary_time time;
    struct json_writer *writer;
    struct arena arena;
    struct map rows;
    bool is_estimated;
};

/* ---- choosing rows ---- */

static bool is_wanted(const struct record_query *q, struct str bytes)
{
    struct call_key k;

    call_key_read(bytes, &k);
    return record_query_wants_service(q, call_key_text(&k, CALL_SERVICE)) &&
           (q->caller.n == 0 || str_eq(q->caller, call_key_text(&k, CALL_CALLER))) &&
           (q->status_to == 0 || (k.status >= q->status_from && k.status <= q->status_to)) &&
           (!q->only_failed || (k.flags & CALL_IS_FAILURE));
}

static struct row *add_row(struct summary *s, struct str id, struct str key, int64_t start_ms)
{
    struct row *row = ARENA_NEW(&s->arena, struct row);

    row->key = key;
    row->start_ms = row->end_ms = start_ms;
    map_put(&s->rows, id, row);
    return row;
}

static void add_period(struct summary *s, const struct call_period *p)
{
    for (struct protobuf e = protobuf_read((struct str){p->list, p->bytes}); protobuf_next(&e);) {
        const struct count_key *key = count_keys_at(&s->journal->keys, e.field);
        const int64_t id[] = {e.field, s->query->wants_edges ? p->end_ms / STEP_MS : 0};
        const struct str id_bytes = {(const char *)id, sizeof(id)};
        struct row *row = map_get(&s->rows, id_bytes);

        if (!row && !is_wanted(s->query, key->text))
            continue;
        if (!row)
            row = add_row(s, id_bytes, key->text, p->start_ms);
        call_counts_add_packed(&row->counts, e.text);
        row->end_ms = p->end_ms;
        if (!s->query->wants_edges)
            row->counts.n[COUNTER_WAITING] = row->counts.n[COUNTER_STUCK] = 0;
    }
}

static void add_table(struct summary *s, const struct call_table *t, bool is_current)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->rows, &i));) {
        struct row *row;

        if (is_current && !is_wanted(s->query, e->key))
            continue;
        row = add_row(s, e->key, arena_str(&s->arena, e->key), s->time.now_ms);
        row->counts = ((const struct call_row *)e->value)->counts;
        row->is_current = is_current;
    }
}

static bool continues(const struct summary *s)
{
    return s->query->has_after && s->query->after[CURSOR_EPOCH] == s->journal->epoch;
}

/* Returns the number of the last period that was taken. */
static uint64_t add_periods(struct summary *s, int64_t *end_ms)
{
    uint64_t after = continues(s) ? s->query->after[CURSOR_PERIOD] : 0;
    const struct call_period *first = s->journal->first;

    while (first && first->number <= after)
        first = first->next;
    for (const struct call_period *p = first; p; p = p->next) {
        add_period(s, p);
        *end_ms = p->end_ms;
        if (s->query->wants_edges && p->next && s->rows.count >= 2 * s->query->limit &&
            p->end_ms - first->end_ms >= ANSWER_MS)
            return p->number;
    }
    *end_ms = s->time.now_ms;
    return s->journal->number;
}

struct sample {
    const struct record_query *query;
    struct call_table *table;
};

static void add_record(void *arg, const struct record *r)
{
    const struct sample *s = arg;

    if (record_matches(r, s->query))
        call_table_add_record(s->table, r);
}

static void add_records(struct summary *s, uint64_t *next)
{
    struct sample sample = {s->query, call_table_new()};

    for (size_t i = 0; i < s->journal->recorder_count; i++) {
        const struct recorder *r = s->journal->recorders[i];
        uint64_t from = record_query_cursor(s->query, r, i);

        next[i] = recorder_count(r);
        recorder_each(&r->all, from, next[i], add_record, &sample);
        s->is_estimated = s->is_estimated || recorder_lost(r, from) > 0;
    }
    add_table(s, sample.table, false);
    call_table_free(sample.table);
}

/* ---- edges ---- */

static bool is_limit(const struct call_key *k)
{
    return k->outcome == OUTCOME_OVERFLOW || k->outcome == OUTCOME_OVERLOAD ||
           k->outcome == OUTCOME_SOURCE_FULL || k->outcome == OUTCOME_RATE_LIMITED;
}

static void write_cause(struct json_writer *w, const struct call_key *k)
{
    struct str detail = call_key_text(k, CALL_DETAIL);
    bool is_usual = k->outcome == OUTCOME_NONE || k->outcome == OUTCOME_ANSWERED ||
                    (k->outcome == OUTCOME_TUNNEL_DONE && detail.n == 0),
         lacked_retry = (k->flags & CALL_NO_RETRY) && k->outcome != OUTCOME_OVERFLOW;

    if (!is_usual || lacked_retry) {
        json_cstr(w, "outcome", outcome_code((enum outcome)k->outcome));
        json_strf(w, "cause", "%s%s%.*s%s", outcome_text((enum outcome)k->outcome),
                  detail.n ? ": " : "", STR_ARG(detail), lacked_retry ? NO_RETRY_TEXT : "");
    } else if (k->flags & CALL_DELAYED) {
        json_cstr(w, "cause", "the rule delays the request on purpose");
    }
    json_flag(w, "limit", is_limit(k));
}

static void write_names(struct json_writer *w, const struct call_key *k)
{
    json_cstr(w, "reporter", k->flags & CALL_INBOUND ? "destination" : "source");
    json_str(w, "service", call_key_text(k, CALL_SERVICE));
    json_str_if(w, "version", call_key_text(k, CALL_VERSION));
}

static void write_details(struct json_writer *w, const struct call_key *k)
{
    const struct addr peer = call_key_peer(k);
    char ip[ADDR_TEXT_MAX];

    json_str_if(w, "caller", call_key_text(k, CALL_CALLER));
    json_str_if(w, "foreign", call_key_text(k, CALL_FOREIGN));
    if (peer.family > ADDR_SOCKET)
        json_cstr(w, k->flags & CALL_INBOUND ? "address" : "endpoint", addr_format_ip(&peer, ip));
    if (peer.port)
        json_uint(w, "port", peer.port);
    json_str_if(w, "route", call_key_text(k, CALL_ROUTE));
    json_flag(w, "tcp", k->flags & CALL_TCP);
    json_flag(w, "byAddress", k->flags & CALL_BY_ADDRESS);
    json_flag(w, "isPlain", (k->flags & (CALL_INBOUND | CALL_MUTUAL)) == CALL_INBOUND);
    json_flag(w, "scrape", k->flags & CALL_SCRAPE);
    json_uint(w, "status", k->status);
    if (k->grpc_status > 0)
        json_int(w, "grpcStatus", k->grpc_status);
    write_cause(w, k);
}

static void write_edge(const struct summary *s, const struct row *row)
{
    const struct call_journal *j = s->journal;
    int64_t now_ms = s->time.now_ms, last_ms = (int64_t)row->counts.n[COUNTER_LAST_MS];
    struct json_writer *w = s->writer;
    struct call_key k;

    call_key_read(row->key, &k);
    json_object(w, NULL);
    write_names(w, &k);
    write_details(w, &k);
    json_int(w, "age", (now_ms - (row->start_ms + row->end_ms) / 2) / 1000);
    json_int(w, "ageMs", now_ms - row->end_ms);
    json_int(w, "lengthMs", row->end_ms - row->start_ms);
    json_int(w, "lastAgeMs", now_ms - MIN(MAX(last_ms, row->start_ms), row->end_ms));
    if (!s->query->has_after)
        json_int(w, "span",
                 j->dropped ? MIN((now_ms - j->known_ms) / 1000 + 1, EDGE_SPAN_S) : EDGE_SPAN_S);
    json_flag(w, "current", row->is_current);
    if (k.stuck_age > 0)
        json_int(w, "waitedMs", (int64_t)CALL_STUCK_MS << k.stuck_age);
    json_flag(w, "estimated", s->is_estimated);
    call_json_write(&row->counts, false, w);
    json_end(w);
}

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

static void write_open(void *arg, struct str labels, bool is_by_address, uint64_t open)
{
    struct json_writer *w = arg;
    struct str caller = label_of(labels, STR(",source_workload=\"")),
               service = label_of(labels, STR(",destination_service=\"")),
               identity = label_of(labels, STR(",source_principal=\""));
    bool is_inbound = !str_starts(labels, STR("reporter=\"source\""));

    /* The labels have no address, so a member without a name cannot be matched with its report. */
    if (service.n == 0 ||
        (is_inbound && caller.n == 0 &&
         !str_eq(label_of(labels, STR(",connection_security_policy=\"")), STR("none"))))
        return;
    json_object(w, NULL);
    json_cstr(w, "reporter", is_inbound ? "destination" : "source");
    json_str_if(w, "caller", caller);
    if (is_inbound && call_is_foreign(identity, label_of(labels, STR(",destination_principal=\""))))
        json_str(w, "foreign", identity);
    json_str(w, "service", service);
    json_str_if(w, "version", label_of(labels, STR(",destination_version=\"")));
    json_bool(w, "tcp", true);
    json_flag(w, "byAddress", is_by_address);
    json_int(w, "age", 0);
    json_uint(w, "open", open);
    json_end(w);
}

/* The agent has restarted, or the reader was away for longer than the journal lasts. */
static void write_gap(const struct summary *s)
{
    const struct record_query *q = s->query;
    int64_t read_ms = (int64_t)MIN(q->after[CURSOR_WALL_MS], INT64_MAX),
            known_age_ms = s->time.now_ms - s->journal->known_ms;

    if (read_ms == 0 || (continues(s) && q->after[CURSOR_PERIOD] >= s->journal->dropped))
        return;
    json_object(s->writer, NULL);
    json_int(s->writer, "gapFromMs", MAX(s->time.wall_ms - read_ms, known_age_ms));
    json_int(s->writer, "gapToMs", known_age_ms);
    json_end(s->writer);
}

static void write_edges(const struct summary *s, struct metrics *const *tables)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&s->rows, &i));)
        write_edge(s, e->value);
    metrics_open_connections(tables, s->journal->recorder_count, write_open, s->writer);
}

/* ---- services ---- */

struct total {
    struct str key; /* of one of its rows */
    struct str endpoint;
    struct call_counts counts;
    struct total *next_endpoint;
};

/* `whole` is NULL for the total of a version. */
static struct total *find_total(struct summary *s, struct map *totals, const struct row *row,
                                struct total *whole)
{
    char at[ADDR_TEXT_MAX];
    struct total *t;
    struct call_key k;
    struct addr peer;
    struct str id;

    call_key_read(row->key, &k);
    peer = call_key_peer(&k);
    if (whole && ((k.flags & CALL_INBOUND) || peer.family <= ADDR_SOCKET))
        return NULL;
    id = arena_printf(&s->arena, "%d %s %.*s\n%.*s", k.flags & CALL_INBOUND,
                      whole ? addr_format(&peer, at) : "", STR_ARG(call_key_text(&k, CALL_VERSION)),
                      STR_ARG(call_key_text(&k, CALL_SERVICE)));
    t = map_get(totals, id);
    if (t)
        return t;
    t = ARENA_NEW(&s->arena, struct total);
    t->key = row->key;
    map_put(totals, id, t);
    if (whole) {
        t->endpoint = arena_str(&s->arena, str_from(at));
        t->next_endpoint = whole->next_endpoint;
        whole->next_endpoint = t;
    }
    return t;
}

static void write_service(struct json_writer *w, const struct total *t)
{
    struct call_key k;

    call_key_read(t->key, &k);
    json_object(w, NULL);
    write_names(w, &k);
    call_json_write(&t->counts, true, w);
    json_array(w, "endpoints");
    for (const struct total *part = t->next_endpoint; part; part = part->next_endpoint) {
        json_object(w, NULL);
        json_str(w, "endpoint", part->endpoint);
        call_json_write(&part->counts, true, w);
        json_end(w);
    }
    json_end(w);
    json_end(w);
}

static void write_services(struct summary *s)
{
    const struct map_entry *e;
    struct map totals;

    map_init(&totals);
    for (size_t i = 0; (e = map_each(&s->rows, &i));) {
        const struct row *row = e->value;
        struct total *whole = find_total(s, &totals, row, NULL),
                     *part = whole ? find_total(s, &totals, row, whole) : NULL;

        if (whole)
            call_counts_add(&whole->counts, &row->counts);
        if (part)
            call_counts_add(&part->counts, &row->counts);
    }
    for (size_t i = 0; (e = map_each(&totals, &i));) {
        const struct total *t = e->value;

        if (t->endpoint.n == 0)
            write_service(s->writer, t);
    }
    map_done(&totals);
}

/* ---- the response ---- */

static bool needs_records(const struct record_query *q)
{
    struct addr ip;

    return q->id.n > 0 || q->path.n > 0 || q->method.n > 0 || addr_parse_ip(q->caller, &ip);
}

static void add_counted(struct summary *s, uint64_t *next)
{
    int64_t end_ms = 0;

    if (s->query->wants_edges)
        write_gap(s);
    next[CURSOR_EPOCH] = s->journal->epoch;
    next[CURSOR_PERIOD] = add_periods(s, &end_ms);
    next[CURSOR_WALL_MS] = (uint64_t)MAX(s->time.wall_ms - (s->time.now_ms - end_ms), 1);
    add_table(s, s->journal->waiting, true);
}

void call_summary_run(const struct record_query *q, struct call_journal *j,
                      struct metrics *const *tables, struct summary_time t, struct buf *json)
{
    struct json_writer w = json_writer(json);
    struct summary s = {.query = q, .journal = j, .time = t, .writer = &w};
    uint64_t next[LIMIT_WORKERS] = {0};
    bool is_sampled = needs_records(q);

    if (is_sampled && !q->wants_edges) {
        record_query_run(q, j->recorders, j->recorder_count, false, json);
        return;
    }
    call_journal_collect(j, t.now_ms);
    s.time.now_ms = j->end_ms;
    arena_init(&s.arena);
    map_init(&s.rows);
    json_object(&w, NULL);
    json_array(&w, "services");
    if (is_sampled)
        add_records(&s, next);
    else
        add_counted(&s, next);
    if (q->wants_edges)
        write_edges(&s, tables);
    else
        write_services(&s);
    json_end(&w);
    record_query_print_cursor(next, is_sampled ? j->recorder_count : CURSOR_NUMBERS, &w);
    json_uint(&w, "missed", 0);
    json_end(&w);
    map_done(&s.rows);
    arena_done(&s.arena);
}
