#include "cmd/server/state/audit_stream.h"

#include "mesh/base/mem.h"
#include "mesh/base/printable.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/log_output.h"
#include "mesh/os/problems.h"
#include "store/records/ledger.h"
#include "store/store.h"

#define POSITION_FILE "audit.position"
#define BATCH_ROWS    20u
#define BATCH_MS      100
#define SAVE_MS       5000
#define PART_BYTES    3600u /* of a row in one line of the log, which has 4096 */
#define ESCAPED_BYTES 4u    /* the log writes a byte that is not printable as \xNN */

enum { NOTE_ROWS = 1, NOTE_SAVE = 2 };

struct audit_stream {
    struct server_state *server;
    struct store_watch *watch;
    struct task task;
    struct timer rows_timer, save_timer;
    int64_t logged, saved; /* numbers of rows */
    int64_t batch_ms;      /* the next batch is not logged before */
    bool is_saving;        /* save_timer runs */
    struct problem *unread, *unsaved;
};

/* ---- the position ---- */

static void save_position(struct audit_stream *x)
{
    const struct server_state *s = x->server;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (file_write(server_path(&a, s->settings.state_dir, POSITION_FILE),
                   arena_printf(&a, "%s %lld\n", store_epoch(s->store), (long long)x->logged), 0600,
                   &err)) {
        problem_raise(&x->unsaved, PROBLEM_AUDIT_NOT_LOGGED,
                      "after a restart, rows of the audit log may be logged twice or not at all: "
                      "%s; check the server's disk",
                      err.text);
    } else {
        x->saved = x->logged;
        problem_clear(&x->unsaved);
    }
    arena_done(&a);
}

/* Without a position in this history of the store, as at first and after a restore, it begins with
 * the next row. */
static int load_position(struct audit_stream *x, struct err *err)
{
    const struct server_state *s = x->server;
    struct str number, epoch;
    struct ledger_row *newest;
    struct err unread;
    struct buf text;
    struct arena a;
    size_t count = 0;
    int rc;

    arena_init(&a);
    buf_init(&text, 256);
    rc = ledger_audit_list(s->store, 0, 1, &a, &newest, &count, err);
    x->logged = count ? newest->number : 0;
    x->saved = -1;
    if (file_read(server_path(&a, s->settings.state_dir, POSITION_FILE), &text, &unread) == 0) {
        number = str_trim(buf_str(&text));
        if (str_cut(&number, ' ', &epoch) && str_eq(epoch, str_from(store_epoch(s->store))) &&
            str_int(number, 0, x->logged, &x->saved))
            x->logged = x->saved;
    } else if (unread.code != ERR_MISSING) {
        log_warn("the log may lack audit rows up to %lld, which weft get audit still shows: %s",
                 (long long)x->logged, unread.text);
    }
    buf_done(&text);
    arena_done(&a);
    return rc;
}

/* ---- rows ---- */

/* Take from `rest` as many whole characters as fit in a line. */
static struct str take_part(struct str *rest)
{
    struct str part = {rest->p, 0};

    for (size_t written = 0; part.n < rest->n && written < PART_BYTES;) {
        size_t size = printable_size(str_sub(*rest, part.n, rest->n));

        written += size ? size : ESCAPED_BYTES;
        part.n += size ? size : 1;
    }
    *rest = str_sub(*rest, part.n, rest->n);
    return part;
}

/* The journal makes fields of the pairs. What a caller has chosen stands only behind the colon. */
static void log_row(const struct ledger_row *row)
{
    struct str rest;
    size_t parts = 0;

    for (rest = row->json; rest.n; parts++)
        (void)take_part(&rest);
    rest = row->json;
    for (size_t i = 1; i <= parts; i++) {
        struct str part = take_part(&rest);

        if (parts == 1)
            log_line(LOG_INFO, "audit log=audit row=%lld action=%.*s: %.*s", (long long)row->number,
                     STR_ARG(row->audit.action), STR_ARG(part));
        else
            log_line(LOG_INFO, "audit log=audit row=%lld action=%.*s part=%zu/%zu: %.*s",
                     (long long)row->number, STR_ARG(row->audit.action), i, parts, STR_ARG(part));
    }
}

/* Returns true if there may be more. */
static bool log_batch(struct audit_stream *x)
{
    struct ledger_row *rows;
    size_t count = 0;
    bool is_stalled = false;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (ledger_audit_list_after(x->server->store, x->logged, BATCH_ROWS, &a, &rows, &count, &err))
        problem_raise(&x->unread, PROBLEM_AUDIT_NOT_LOGGED,
                      "the audit log is not copied to the server's log: %s; run weft server check",
                      err.text);
    else
        problem_clear(&x->unread);
    if (count && rows->number > x->logged + 1)
        log_warn("rows of the audit log were removed before they were logged first=%lld last=%lld",
                 (long long)x->logged + 1, (long long)rows->number - 1);
    for (size_t i = 0; i < count && !is_stalled; i++) {
        uint64_t dropped = log_output_dropped();

        log_row(&rows[i]);
        is_stalled = log_output_dropped() != dropped; /* then the next batch repeats the row */
        if (!is_stalled)
            x->logged = rows[i].number;
    }
    arena_done(&a);
    return count == BATCH_ROWS || x->unread || is_stalled;
}

static void run(struct task *t, unsigned notes)
{
    struct audit_stream *x = CONTAINER(t, struct audit_stream, task);
    int64_t now_ms = loop_now_ms(x->server->loop);

    if (notes & NOTE_ROWS) {
        x->batch_ms = now_ms + BATCH_MS;
        if (log_batch(x))
            timer_set(&x->rows_timer, x->batch_ms);
    }
    if (notes & NOTE_SAVE) {
        x->is_saving = false;
        save_position(x);
    }
    if (x->saved != x->logged && !x->is_saving) {
        x->is_saving = true;
        timer_in(&x->save_timer, SAVE_MS);
    }
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct audit_stream *x = arg;

    (void)events; /* the rows are read from the position on */
    (void)count;
    (void)seq;
    timer_set(&x->rows_timer, MAX(x->batch_ms, loop_now_ms(x->server->loop)));
}

struct audit_stream *audit_stream_new(struct server_state *s, struct err *err)
{
    struct audit_stream *x = MEM_NEW(struct audit_stream);

    x->server = s;
    if (load_position(x, err) == 0)
        x->watch = store_watch_open(s->store, STR(LEDGER_AUDIT), 0, on_rows, x, err);
    if (!x->watch) {
        mem_free(x);
        return NULL;
    }
    task_init(&x->task, s->loop, run);
    timer_init(&x->rows_timer, &x->task, NOTE_ROWS);
    timer_init(&x->save_timer, &x->task, NOTE_SAVE);
    task_wake(&x->task, NOTE_ROWS | NOTE_SAVE);
    return x;
}

void audit_stream_free(struct audit_stream *x)
{
    if (!x)
        return;
    (void)log_batch(x); /* the rest follows at the next start */
    if (x->saved != x->logged)
        save_position(x);
    store_watch_close(x->watch);
    problem_clear(&x->unread);
    problem_clear(&x->unsaved);
    timer_stop(&x->rows_timer);
    timer_stop(&x->save_timer);
    task_forget(&x->task);
    mem_free(x);
}
