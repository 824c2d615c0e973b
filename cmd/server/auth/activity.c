#include "cmd/server/auth/activity.h"

#include <unistd.h>

#include "cmd/server/peers/peers.h"
#include "cmd/server/state/audit_spool.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/records/backup_rows.h"
#include "store/records/operator_rows.h"
#include "store/store.h"

#define INTERVAL_MS_FIRST 10000
#define INTERVAL_FACTOR   6
#define INTERVAL_MS_MAX   3600000
#define RETRY_MS          10000 /* for a row that was not written */
#define PAUSE_MS          1000  /* for all others after that */
#define PROBLEM_MS        60000
#define ROWS_PER_TURN     8

#define ROUTE         "audit.activity"
#define ROUTE_REFUSAL "audit.refusal" /* servers of release 0.8.0 send refusals by this one */
/* Not a row of the audit log: `object` is the ID of a credential whose last use is stored. */
#define ACTION_USE "use"

/* The events of one kind. */
struct series {
    struct str key;       /* in the map */
    struct str last;      /* the last event, by ledger_audit_format */
    struct str quotas[2]; /* in which it is counted */
    struct str spool;     /* the file that has its row until it is written; else empty */
    int64_t count;        /* events that are not written yet */
    int64_t first_ms;     /* wall clock, of the first of those */
    int64_t due_ms;       /* the next row is not written before */
    int64_t interval_ms, forget_ms;
    bool is_use;
};

struct activity {
    struct server_state *server;
    struct map series; /* key -> struct series * */
    struct map quotas; /* name -> size_t *: how many series it has */
    struct peer_route routes[2];
    struct task task;
    struct timer timer;
    uint64_t serial;
    int64_t paused_until_ms;
    int64_t failing_since_ms; /* 0: the last row was written */
    struct problem *problem;
    /* The row that is on its way to the writer. */
    struct peer_call *call;
    struct series *sent;
    int64_t sent_count, sent_ms;
};

/* ---- series ---- */

static bool has_room(const struct activity *all, const struct activity_quota *quota)
{
    const size_t *count = map_get(&all->quotas, quota->name);

    return !count || *count < quota->kinds_max;
}

static void take_quota(struct activity *all, struct str name)
{
    size_t *count = map_get(&all->quotas, name);

    if (!count) {
        count = MEM_NEW(size_t);
        map_put(&all->quotas, name, count);
    }
    ++*count;
}

static struct series *series_of(struct activity *all, struct str key)
{
    struct series *x = map_get(&all->series, key);

    if (!x) {
        x = MEM_NEW(struct series);
        x->key = str_copy(key);
        x->interval_ms = INTERVAL_MS_FIRST;
        map_put(&all->series, key, x);
    }
    return x;
}

static void series_free(struct activity *all, struct series *x)
{
    for (size_t i = 0; i < COUNT(x->quotas); i++) {
        size_t *count = map_get(&all->quotas, x->quotas[i]);

        if (count && --*count == 0)
            mem_free(map_del(&all->quotas, x->quotas[i]));
        str_free(x->quotas[i]);
    }
    (void)map_del(&all->series, x->key);
    str_free(x->key);
    str_free(x->last);
    str_free(x->spool);
    mem_free(x);
}

static void count_event(struct activity *all, struct series *x, const struct ledger_audit *row,
                        struct arena *a)
{
    str_free(x->last);
    x->last = str_copy(ledger_audit_format(row, a));
    x->is_use = str_eq(row->action, STR(ACTION_USE));
    if (x->count == 0) {
        x->first_ms = row->count > 1 ? row->first_ms : row->now_ms;
        task_wake(&all->task, 1);
    }
    x->count += MAX(row->count, 1);
}

/* The row for its unwritten events. */
static struct ledger_audit row_of(const struct series *x, struct arena *a)
{
    struct ledger_audit row = {0};
    struct err ignored;

    (void)ledger_audit_parse(x->last, a, &row, &ignored); /* count_event wrote it */
    row.count = x->count;
    row.first_ms = x->first_ms;
    return row;
}

bool activity_has_room(const struct activity *all, const struct activity_event *event)
{
    const struct activity_quota *quotas = event->quotas;

    return all->series.count < ACTIVITY_KINDS_MAX && has_room(all, &quotas[0]) &&
           has_room(all, &quotas[1]);
}

void activity_add(struct activity *all, const struct activity_event *event)
{
    const struct activity_quota *quotas = event->quotas;
    struct ledger_audit row = event->row;
    struct series *x;
    struct arena a;
    struct str key;

    arena_init(&a);
    key = event->kind.n ? arena_printf(&a, "kind %.*s", STR_ARG(event->kind))
                        : arena_printf(&a, "single %llu", (unsigned long long)all->serial++);
    x = map_get(&all->series, key);
    if (!x && activity_has_room(all, event)) {
        x = series_of(all, key);
        for (size_t i = 0; i < COUNT(x->quotas) && quotas[i].name.n; i++) {
            x->quotas[i] = str_copy(quotas[i].name);
            take_quota(all, quotas[i].name);
        }
    } else if (!x) {
        x = series_of(all, arena_printf(&a, "beyond %.*s", STR_ARG(quotas[0].name)));
        row.message = arena_printf(&a, "too many different events; this is the last%s%.*s",
                                   row.message.n ? ": " : "", STR_ARG(row.message));
    }
    count_event(all, x, &row, &a);
    arena_done(&a);
}

/* ---- the last use of credentials ---- */

static struct str use_key(struct str credential_id, struct arena *a)
{
    return arena_printf(a, "use %.*s", STR_ARG(credential_id));
}

void activity_add_use(struct activity *all, struct str credential_id, struct str source)
{
    const struct ledger_audit row = {.now_ms = loop_wall_ms(all->server->loop),
                                     .action = STR(ACTION_USE),
                                     .object = credential_id,
                                     .source = source};
    struct arena a;

    arena_init(&a);
    count_event(all, series_of(all, use_key(credential_id, &a)), &row, &a);
    arena_done(&a);
}

int activity_last_use(const struct activity *all, struct str credential_id, struct arena *a,
                      struct operator_use *out, struct err *err)
{
    const struct series *x = map_get(&all->series, use_key(credential_id, a));
    const struct ledger_audit row = x ? row_of(x, a) : (struct ledger_audit){0};

    if (operator_use_find(all->server->store, credential_id, a, out, err))
        return -1;
    if (row.now_ms > out->at_ms)
        *out = (struct operator_use){row.now_ms, arena_str(a, row.source)};
    return 0;
}

/* ---- the spool ---- */

static bool has_rows_of(const struct activity *all, struct str path)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->series, &i));) {
        const struct series *x = e->value;

        if (x->count && str_eq(x->spool, path))
            return true;
    }
    return false;
}

static void collect_file(void *arg, struct str path, const struct ledger_audit *rows, size_t count)
{
    struct activity *all = arg;
    struct arena a;

    if (has_rows_of(all, path))
        return;
    arena_init(&a);
    for (size_t i = 0; i < count; i++) {
        struct series *x = series_of(all, arena_printf(&a, "file %zu %.*s", i, STR_ARG(path)));

        if (x->spool.n) /* it was written, and the file could not be removed */
            continue;
        x->spool = str_copy(path);
        count_event(all, x, &rows[i], &a);
    }
    arena_done(&a);
}

int activity_collect(struct activity *all, struct err *err)
{
    if (audit_spool_read(all->server->settings.state_dir, collect_file, all, err) == 0)
        return 0;
    log_error("rows for the audit log cannot be read: %s", err->text);
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_AUDIT_NOT_WRITTEN,
                      "rows for the audit log cannot be read: %s; repair or remove the file",
                      err->text);
    return -1;
}

static void spool_unwritten(const struct activity *all)
{
    const struct map_entry *e;
    struct ledger_audit *rows;
    size_t count = 0;
    struct arena a;
    struct err err;

    arena_init(&a);
    rows = ARENA_ARRAY(&a, all->series.count + 1, struct ledger_audit);
    for (size_t i = 0; (e = map_each(&all->series, &i));) {
        const struct series *x = e->value;

        if (x->count && !x->spool.n)
            rows[count++] = row_of(x, &a);
    }
    if (count && audit_spool_write(all->server->settings.state_dir, rows, count, &err))
        log_error("rows for the audit log are lost rows=%zu: %s", count, err.text);
    arena_done(&a);
}

/* ---- on the writer ---- */

/* The count is also in the message, because the table of weft get audit has no column for it. */
static int store_row(const struct server_state *s, const struct ledger_audit *row, struct arena *a,
                     struct err *err)
{
    struct store *store = s->store;
    struct ledger_audit counted = *row;

    if (str_eq(row->action, STR(ACTION_USE)))
        return operator_use_put(store, row->object,
                                &(struct operator_use){row->now_ms, row->source}, err);
    if (backup_row_put(store, row->action, row->now_ms, loop_wall_ms(s->loop), err))
        return -1;
    if (row->count > 1)
        counted.message = arena_printf(a, "%lld times%s%.*s", (long long)row->count,
                                       row->message.n ? ": " : "", STR_ARG(row->message));
    return ledger_audit_write(store, &counted, err);
}

static void on_row(struct peer_request *r)
{
    const struct server_state *s = r->owner;
    struct ledger_audit row;
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    rc = ledger_audit_parse(r->body, &a, &row, &err);
    if (rc || store_row(s, &row, &a, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
    arena_done(&a);
}

/* ---- writing ---- */

static void note_failure(struct activity *all, struct series *x, const struct err *err)
{
    int64_t now_ms = loop_now_ms(all->server->loop);

    x->due_ms = now_ms + RETRY_MS;
    all->paused_until_ms = now_ms + PAUSE_MS;
    if (x->is_use)
        return;
    if (!all->failing_since_ms) {
        all->failing_since_ms = now_ms;
        log_warn("a row of the audit log was not written, will try again: %s", err->text);
    }
    if (now_ms - all->failing_since_ms >= PROBLEM_MS)
        problem_raise(&all->problem, PROBLEM_AUDIT_NOT_WRITTEN,
                      "refusals, sign-ins, backups or reads of secrets are waiting for the audit "
                      "log: %s; check the server's disk and, with several servers, that the writer "
                      "can be reached",
                      err->text);
}

/* The row for `count` events, the last of them at `last_ms`, is stored. */
static void note_written(struct activity *all, struct series *x, int64_t count, int64_t last_ms)
{
    int64_t now_ms = loop_now_ms(all->server->loop);

    x->count -= count;
    x->first_ms = last_ms; /* of those that came meanwhile, to within the time of the call */
    x->due_ms = now_ms + x->interval_ms;
    x->forget_ms = now_ms + INTERVAL_MS_MAX;
    x->interval_ms = MIN(x->interval_ms * INTERVAL_FACTOR, INTERVAL_MS_MAX);
    if (x->spool.n && !has_rows_of(all, x->spool) && unlink(str_cstr(x->spool)))
        log_warn("%s was not removed, so its rows will be in the audit log twice",
                 str_cstr(x->spool));
    if (!x->is_use) {
        all->failing_since_ms = 0;
        problem_clear(&all->problem);
    }
}

static void on_answer(void *arg, const struct peer_answer *answer)
{
    struct activity *all = arg;

    all->call = NULL;
    if (answer->err)
        note_failure(all, all->sent, answer->err);
    else
        note_written(all, all->sent, all->sent_count, all->sent_ms);
    task_wake(&all->task, 1);
}

static void send_row(struct activity *all, struct series *x, const struct ledger_audit *row,
                     struct arena *a)
{
    const struct peer_question q = {.route = ROUTE, .body = ledger_audit_format(row, a)};

    all->sent = x;
    all->sent_count = row->count;
    all->sent_ms = row->now_ms;
    all->call = peers_call_writer(all->server->peers, &q, on_answer, all);
}

/* The writer does not call itself, so that the caller's next request finds the row. */
static void write_row(struct activity *all, struct series *x)
{
    struct store *store = all->server->store;
    struct ledger_audit row;
    struct arena a;
    struct err err;

    arena_init(&a);
    row = row_of(x, &a);
    if (!store_is_writer(store))
        send_row(all, x, &row, &a);
    else if (store_row(all->server, &row, &a, &err))
        note_failure(all, x, &err);
    else
        note_written(all, x, row.count, row.now_ms);
    arena_done(&a);
}

/* When a series next needs attention. */
static int64_t deadline_of(const struct activity *all, const struct series *x)
{
    return x->count ? MAX(x->due_ms, all->paused_until_ms) : x->forget_ms;
}

/* Forget the series that have ended, and return the one whose deadline is next, or NULL. */
static struct series *find_next(struct activity *all, int64_t now_ms)
{
    struct series *next = NULL;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->series, &i));) {
        struct series *x = e->value;
        int64_t ahead_ms = next ? deadline_of(all, next) - deadline_of(all, x) : 1;

        if (x->count == 0 && x->forget_ms <= now_ms)
            series_free(all, x);
        else if (!next || ahead_ms > 0 || (ahead_ms == 0 && x->due_ms < next->due_ms))
            next = x;
    }
    return next;
}

static void run(struct task *t, unsigned notes)
{
    struct activity *all = CONTAINER(t, struct activity, task);
    int64_t now_ms = loop_now_ms(all->server->loop);
    struct series *x;

    (void)notes; /* an event, an answer and the timer need the same */
    for (int rows = 0; !all->call && (x = find_next(all, now_ms)); rows++) {
        if (rows == ROWS_PER_TURN || deadline_of(all, x) > now_ms) {
            timer_set(&all->timer, MAX(deadline_of(all, x), now_ms));
            return;
        }
        write_row(all, x);
    }
}

struct activity *activity_new(struct server_state *s)
{
    static const char *const routes[] = {ROUTE_REFUSAL, ROUTE};
    struct activity *all = MEM_NEW(struct activity);
    struct err ignored;

    all->server = s;
    map_init(&all->series);
    map_init(&all->quotas);
    task_init(&all->task, s->loop, run);
    timer_init(&all->timer, &all->task, 1);
    for (size_t i = 0; i < COUNT(routes); i++) {
        all->routes[i] =
            (struct peer_route){.name = routes[i], .run = on_row, .owner = s, .needs_writer = true};
        peers_add_route(s->peers, &all->routes[i]);
    }
    (void)activity_collect(all, &ignored); /* it raises a problem */
    return all;
}

void activity_free(struct activity *all)
{
    const struct map_entry *e;

    if (!all)
        return;
    peers_cancel(all->call);
    spool_unwritten(all);
    for (size_t i = 0; (e = map_each(&all->series, &i));)
        series_free(all, e->value);
    for (size_t i = 0; i < COUNT(all->routes); i++)
        peers_remove_route(&all->routes[i]);
    problem_clear(&all->problem);
    timer_stop(&all->timer);
    task_forget(&all->task);
    map_done(&all->quotas);
    map_done(&all->series);
    mem_free(all);
}
