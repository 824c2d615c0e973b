#include "proxy/telemetry/calls/record_query.h"

#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/arena.h"
#include "mesh/base/array.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "proxy/telemetry/calls/call_counts.h"

/* Limit (Telemetry): Services in an agent's summary for `weft top`.
 * If exceeded: Calls to others are counted together. */
#define SERVICES_MAX 1000u

/* ---- parsing a query ---- */

/* "503" or "5xx". */
static bool read_status(struct str text, struct record_query *q)
{
    uint64_t value;

    if (text.n == 3 && text.p[0] >= '1' && text.p[0] <= '5' &&
        str_eq_nocase(str_sub(text, 1, 2), STR("xx"))) {
        q->status_from = (uint32_t)(text.p[0] - '0') * 100;
        q->status_to = q->status_from + 99;
        return true;
    }
    if (!str_uint(text, 100, 599, &value))
        return false;
    q->status_from = q->status_to = (uint32_t)value;
    return true;
}

static bool read_after(struct str text, struct record_query *q)
{
    struct str one;

    q->has_after = true;
    for (size_t i = 0; str_next(&text, '.', &one); i++) {
        if (i == LIMIT_WORKERS || !str_uint(one, 0, UINT64_MAX, &q->after[i]))
            return false;
    }
    return true;
}

static bool read_limit(struct str text, struct record_query *q)
{
    uint64_t value;

    if (!str_uint(text, 1, RECORD_QUERY_LIMIT, &value))
        return false;
    q->limit = (size_t)value;
    return true;
}

static const struct {
    const char *name;
    size_t text; /* where the text goes, or */
    bool (*read)(struct str text, struct record_query *q);
    const char *want;
} members[] = {
    {"id", offsetof(struct record_query, id), NULL, "a text"},
    {"service", offsetof(struct record_query, service), NULL, "a text"},
    {"path", offsetof(struct record_query, path), NULL, "a text"},
    {"method", offsetof(struct record_query, method), NULL, "a text"},
    {"caller", offsetof(struct record_query, caller), NULL, "a text"},
    {"status", 0, read_status, "a status, 503, or a class, 5xx"},
    {"after", 0, read_after, "what an answer had as \"next\""},
    {"limit", 0, read_limit, "a number from 1 to 1000"},
};

static int read_member(const struct node *n, struct record_query *out, struct err *err)
{
    bool is_scalar = n->kind == NODE_STRING || n->kind == NODE_NUMBER;
    bool *flag = str_eq(n->key, STR("failed"))    ? &out->only_failed
                 : str_eq(n->key, STR("trials"))  ? &out->wants_trials
                 : str_eq(n->key, STR("outside")) ? &out->wants_outside
                 : str_eq(n->key, STR("waiting")) ? &out->only_waiting
                 : str_eq(n->key, STR("summary")) ? &out->is_summary
                 : str_eq(n->key, STR("edges"))   ? &out->wants_edges
                 : str_eq(n->key, STR("paths"))   ? &out->wants_paths
                 : str_eq(n->key, STR("kinds"))   ? &out->wants_kinds
                 : str_eq(n->key, STR("avoided")) ? &out->wants_avoided
                                                  : NULL;

    if (flag) {
        if (n->kind != NODE_BOOL)
            return err_set(err, ERR_INVALID, "%.*s must be true or false", STR_ARG(n->key));
        *flag = str_eq(n->text, STR("true"));
        return 0;
    }
    for (size_t i = 0; i < COUNT(members); i++) {
        if (!str_eq(n->key, str_from(members[i].name)))
            continue;
        if (n->text.n > RECORD_QUERY_TEXT_MAX)
            return err_set(err, ERR_INVALID, "%s: more than %u bytes", members[i].name,
                           RECORD_QUERY_TEXT_MAX);
        if (!is_scalar || (members[i].read && !members[i].read(n->text, out)))
            return err_set(err, ERR_INVALID, "%s: write %s, not \"%.*s\"", members[i].name,
                           members[i].want, STR_ARG(n->text));
        if (!members[i].read)
            *(struct str *)(void *)((char *)out + members[i].text) = n->text;
        return 0;
    }
    return err_set(err, ERR_INVALID,
                   "\"%.*s\" is not known here: id, service, path, method, caller, status, failed, "
                   "waiting, after, limit, summary, edges, paths, kinds, avoided, trials, outside",
                   STR_ARG(n->key));
}

static bool is_only_about_a_service(const struct record_query *q)
{
    return q->service.n > 0 && q->id.n + q->path.n + q->method.n + q->caller.n == 0 &&
           q->status_to == 0 && !q->only_failed && !q->only_waiting && !q->wants_edges &&
           !q->wants_kinds;
}

bool record_query_reveals_paths(const struct record_query *q)
{
    return q->path.n > 0 || q->wants_paths;
}

int record_query_read(const struct node *n, struct record_query *out, struct err *err)
{
    *out = (struct record_query){.limit = RECORD_QUERY_LIMIT};
    if (n && n->kind != NODE_MAP)
        return err_set(err, ERR_INVALID, "send a JSON object");
    for (const struct node *one = n ? n->first : NULL; one; one = one->next) {
        if (read_member(one, out, err))
            return -1;
    }
    if (out->wants_edges && !out->is_summary)
        return err_set(err, ERR_INVALID, "edges needs summary");
    if (out->wants_paths && (!out->is_summary || !is_only_about_a_service(out)))
        return err_set(err, ERR_INVALID, "paths needs summary and service, and no other condition");
    if (out->wants_avoided + out->wants_trials + out->wants_outside +
            (out->is_summary || out->wants_kinds) >
        1)
        return err_set(err, ERR_INVALID,
                       "avoided, trials and outside exclude each other, summary and kinds");
    return 0;
}

/* "web.shop" matches "web.shop.svc.cluster.local", and "shop" matches "shop:8080". */
static bool is_name_prefix(struct str name, struct str whole)
{
    return str_starts_nocase(whole, name) &&
           (whole.n == name.n || whole.p[name.n] == '.' || whole.p[name.n] == ':');
}

bool record_query_wants_service(const struct record_query *q, struct str service)
{
    return q->service.n == 0 || is_name_prefix(q->service, service);
}

static bool has_caller(const struct record *r, struct str want)
{
    struct addr ip;

    return str_eq(record_text(r, RECORD_CALLER), want) ||
           (addr_parse_ip(want, &ip) && addr_same_ip(&ip, &r->caller));
}

bool record_matches(const struct record *r, const struct record_query *q)
{
    return (q->id.n == 0 || str_eq(record_text(r, RECORD_ID), q->id) ||
            str_eq(record_text(r, RECORD_TRACE), q->id)) &&
           record_query_wants_service(q, record_text(r, RECORD_SERVICE)) &&
           (q->path.n == 0 || str_starts(record_text(r, RECORD_PATH), q->path)) &&
           (q->method.n == 0 || str_eq(record_text(r, RECORD_METHOD), q->method)) &&
           (q->caller.n == 0 || has_caller(r, q->caller)) &&
           (q->status_to == 0 || (r->status >= q->status_from && r->status <= q->status_to)) &&
           (!q->only_failed || r->has_failed);
}

/* ---- listing requests ---- */

struct found {
    int64_t end_ms;
    uint64_t number;
    const struct record *record;
};

struct record_query_search {
    const struct record_query *query;
    struct arena arena;
    struct found *found;
    size_t count, cap;
    struct map failures; /* the numbers of those of this worker that were seen */
};

static void add(void *arg, const struct record *r)
{
    struct record_query_search *s = arg;
    size_t bytes = record_bytes(r);

    if (r->has_failed &&
        map_put(&s->failures, (struct str){(const char *)&r->number, sizeof(r->number)}, s))
        return;
    if (!record_matches(r, s->query))
        return;
    ARRAY_PUSH(s->found, s->count, s->cap,
               (struct found){.end_ms = record_end_ms(r),
                              .number = r->number,
                              .record = memcpy(arena_alloc(&s->arena, bytes), r, bytes)});
}

/* The latest first. */
static int compare_found(const void *a, const void *b)
{
    const struct found *x = a, *y = b;

    if (x->end_ms != y->end_ms)
        return x->end_ms < y->end_ms ? 1 : -1;
    return (x->number < y->number) - (x->number > y->number);
}

/* A cursor beyond the end is from before a restart of the agent. */
uint64_t record_query_cursor(const struct record_query *q, const struct recorder *r, size_t i)
{
    return q->after[i] > recorder_count(r) ? 0 : q->after[i];
}

/* A failure may be kept in three places. Those with its whole text come first. They also keep it
 * longer, which only a search for failures or for an id makes use of. */
static void search_one(struct record_query_search *s, struct recorder *r, uint64_t from,
                       uint64_t to)
{
    const struct record_query *q = s->query;
    uint64_t failed_from = q->only_failed || q->id.n > 0 ? from : MAX(from, recorder_lost(r, 0));

    map_init(&s->failures);
    if (q->id.n > 0 || q->only_waiting)
        recorder_each_waiting(r, add, s);
    if (!q->only_waiting) {
        recorder_each(&r->failed, failed_from, to, add, s);
        recorder_each_rare(r, failed_from, to, add, s);
    }
    if (!q->only_waiting && !q->only_failed)
        recorder_each(&r->all, from, to, add, s);
    map_done(&s->failures);
}

static bool is_same(const struct record *a, const struct record *b)
{
    return a->started_wall_ms == b->started_wall_ms && addr_eq(&a->caller, &b->caller) &&
           a->is_inbound == b->is_inbound;
}

/* A request that was waiting at the last scan may have ended since, and would appear twice. */
static void drop_ended(struct record_query_search *s)
{
    size_t kept = 0;

    for (size_t i = 0; i < s->count; i++) {
        const struct record *r = s->found[i].record;
        bool has_ended = false;

        for (size_t k = 0; r->outcome == OUTCOME_NONE && k < s->count && !has_ended; k++)
            has_ended =
                s->found[k].record->outcome != OUTCOME_NONE && is_same(s->found[k].record, r);
        if (!has_ended)
            s->found[kept++] = s->found[i];
    }
    s->count = kept;
}

/* Returns the number of matches beyond the limit. */
static size_t print_requests(const struct record_query *q, struct recorder *const *of, size_t count,
                             const uint64_t *to, bool with_paths, struct json_writer *w)
{
    struct record_query_search s = {.query = q};
    size_t shown;

    arena_init(&s.arena);
    for (size_t i = 0; i < count; i++)
        search_one(&s, of[i], record_query_cursor(q, of[i], i), to[i]);
    drop_ended(&s);
    if (s.count > 0)
        qsort(s.found, s.count, sizeof(*s.found), compare_found);
    shown = MIN(s.count, q->limit);
    json_array(w, NULL);
    for (size_t i = 0; i < shown; i++)
        record_print(s.found[i].record, with_paths, w);
    json_end(w);
    arena_done(&s.arena);
    mem_free(s.found);
    return s.count - shown;
}

void record_query_failures(struct recorder *const *of, size_t count, bool with_paths,
                           struct buf *json)
{
    const struct record_query q = {.only_failed = true, .limit = RECORD_QUERY_FAILURES * count};
    struct json_writer w = json_writer(json);
    uint64_t to[LIMIT_WORKERS];

    for (size_t i = 0; i < count; i++)
        to[i] = UINT64_MAX;
    /* Older failures are available by a query. */
    (void)print_requests(&q, of, count, to, with_paths, &w);
}

/* ---- kinds of calls ---- */

struct kind_list {
    const struct record_query *query;
    struct json_writer *writer;
    struct map printed; /* every period and every worker has its own record of a kind */
    int64_t since_ms;
    bool with_paths;
    uint64_t missed;
};

static void print_kind(void *arg, const struct record *r)
{
    struct kind_list *l = arg;
    uint64_t kind = call_kinds_hash(r, record_text(r, RECORD_SERVICE), &r->endpoint);
    struct str key = {(const char *)&kind, sizeof(kind)};

    if (record_end_ms(r) < l->since_ms || !record_matches(r, l->query) ||
        map_put(&l->printed, key, l))
        return;
    if (l->printed.count > l->query->limit)
        l->missed++;
    else
        record_print_kind(r, l->with_paths, l->writer);
}

/* Returns a lower bound of the kinds that are not listed. */
static uint64_t print_kinds(const struct record_query *q, struct recorder *const *of, size_t count,
                            bool with_paths, struct json_writer *w)
{
    struct kind_list l = {.query = q,
                          .writer = w,
                          .since_ms = clock_wall_ms() - CALL_KINDS_WINDOW_MS,
                          .with_paths = with_paths};

    map_init(&l.printed);
    json_array(w, "items");
    for (size_t i = 0; i < count; i++) {
        recorder_each(&of[i]->kinds, 0, UINT64_MAX, print_kind, &l);
        l.missed +=
            atomic_load_explicit(&of[i]->kind_dropped_ms, memory_order_relaxed) >= l.since_ms;
    }
    json_end(w);
    map_done(&l.printed);
    return l.missed;
}

/* ---- summaries of records, for conditions that the counts do not have ---- */

struct traffic {
    uint64_t requests, failed, latency[LATENCY_BUCKETS];
};

struct summary {
    const struct record_query *query;
    struct arena arena;
    struct map services; /* "source VERSION\nSERVICE" -> struct traffic */
    uint64_t seen;
};

static struct traffic *find_traffic(struct summary *s, const struct record *r)
{
    char key[16 + RECORD_TEXT_MAX];
    bool has_room = s->services.count < SERVICES_MAX;
    int n = snprintf(key, sizeof(key), "%s %.*s\n%.*s", r->is_inbound ? "destination" : "source",
                     STR_ARG(has_room ? record_text(r, RECORD_VERSION) : STR("")),
                     STR_ARG(has_room ? record_text(r, RECORD_SERVICE) : STR("...")));
    struct traffic *t = map_get(&s->services, (struct str){key, (size_t)n});

    if (t)
        return t;
    t = ARENA_NEW(&s->arena, struct traffic);
    map_put(&s->services, (struct str){key, (size_t)n}, t);
    return t;
}

static void count_one(void *arg, const struct record *r)
{
    struct summary *s = arg;
    struct traffic *t;

    s->seen++;
    if (!record_matches(r, s->query))
        return;
    t = find_traffic(s, r);
    t->requests++;
    t->failed += record_result(r) == CALL_FAILED;
    t->latency[latency_bucket(record_latency_ms(r))]++;
}

/* Counts are scaled by all / seen, to estimate the records that were overwritten. */
static void print_traffic(struct str key, const struct traffic *t, uint64_t all, uint64_t seen,
                          struct json_writer *w)
{
    struct str side, version;

    (void)str_cut(&key, ' ', &side); /* find_traffic() has put the separators there */
    (void)str_cut(&key, '\n', &version);
    json_object(w, NULL);
    json_str(w, "service", key);
    json_str_if(w, "version", version);
    json_str(w, "reporter", side);
    json_flag(w, "estimated", all > seen);
    json_uint(w, "requests", t->requests * all / seen);
    json_uint(w, "failed", t->failed * all / seen);
    json_array(w, "latency");
    for (size_t i = 0; i < LATENCY_BUCKETS; i++) {
        if (t->latency[i] == 0)
            continue;
        json_array(w, NULL);
        json_uint(w, NULL, latency_bounds[i]);
        json_uint(w, NULL, t->latency[i] * all / seen);
        json_end(w);
    }
    json_end(w);
    json_end(w);
}

static void print_summary(const struct record_query *q, struct recorder *const *of, size_t count,
                          const uint64_t *to, uint64_t lost, struct json_writer *w)
{
    struct summary s = {.query = q};
    const struct map_entry *e;

    arena_init(&s.arena);
    map_init(&s.services);
    for (size_t i = 0; i < count; i++)
        recorder_each(&of[i]->all, record_query_cursor(q, of[i], i), to[i], count_one, &s);
    json_array(w, "services");
    for (size_t i = 0; (e = map_each(&s.services, &i));)
        print_traffic(e->key, e->value, s.seen + lost, s.seen, w);
    json_end(w);
    map_done(&s.services);
    arena_done(&s.arena);
}

/* The cursor is the record count of each worker, joined by dots. */
void record_query_print_cursor(const uint64_t *next, size_t count, struct json_writer *w)
{
    struct buf text;

    buf_init(&text, (size_t)LIMIT_WORKERS * (STR_UINT_MAX + 1));
    for (size_t i = 0; i < count; i++)
        buf_printf(&text, "%s%llu", i ? "." : "", (unsigned long long)next[i]);
    json_str(w, "next", buf_str(&text));
    buf_done(&text);
}

void record_query_run(const struct record_query *q, struct recorder *const *of, size_t count,
                      bool with_paths, struct buf *json)
{
    uint64_t next[LIMIT_WORKERS] = {0}, lost = 0;
    struct json_writer w = json_writer(json);
    size_t more;

    for (size_t i = 0; i < count; i++) { /* later records belong to the next query */
        next[i] = recorder_count(of[i]);
        lost += q->has_after ? recorder_lost(of[i], record_query_cursor(q, of[i], i)) : 0;
    }
    json_object(&w, NULL);
    if (q->is_summary) {
        print_summary(q, of, count, next, lost, &w);
    } else if (q->wants_kinds) {
        lost = print_kinds(q, of, count, with_paths, &w);
    } else {
        json_key(&w, STR("items"));
        more = print_requests(q, of, count, next, with_paths, &w);
        lost += q->has_after ? more : 0;
    }
    record_query_print_cursor(next, count, &w);
    json_uint(&w, "missed", lost);
    json_end(&w);
}

void record_query_paths(const struct record_query *q, struct recorder *const *of, size_t count,
                        int64_t wall_ms, struct buf *json)
{
    struct json_writer w = json_writer(json);

    json_object(&w, NULL);
    json_array(&w, "services");
    for (size_t i = 0; i < count; i++)
        recorder_write_paths(of[i], q, wall_ms, &w);
    json_end(&w);
    json_end(&w);
}
