#include "cmd/server/upkeep/daily_backup.h"

#include "cmd/server/auth/activity.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/certs/jwt_signer.h"
#include "cmd/server/upkeep/backup_folder.h"
#include "cmd/server/upkeep/expiries.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/os/log.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "store/records/backup_rows.h"
#include "store/store.h"

#define CHECK_MS 60000
#define FIRST_MS 600000 /* from the start to the very first backup: a mesh is set up by then */
#define RETRY_MS 600000
#define OLD_MS   (2 * BACKUP_EVERY_MS)
#define HANG_MS  (2 * 3600000ll)
/* For this long after the last copy, its absence is taken for a mistake. */
#define COPY_EXPECTED_MS (30 * BACKUP_EVERY_MS)

struct daily_backup {
    struct server_state *server;
    struct backup_state state;
    struct store_watch *watch;
    struct task task;
    struct timer timer;
    struct offload *work;
    int64_t began_ms, paused_until_ms; /* on the loop's clock */
    struct problem *problem;
};

/* ---- making them ---- */

static void work(void *data)
{
    backup_folder_work(data);
}

static void release(void *data)
{
    mem_free(((struct backup_work *)data)->command);
    mem_free(data);
}

static void record_copy(const struct daily_backup *b)
{
    const struct activity_event event = {.row = {.now_ms = loop_wall_ms(b->server->loop),
                                                 .actor = STR("server"),
                                                 .source = str_from(b->server->name),
                                                 .action = STR(BACKUP_COPIED),
                                                 .object = str_from(b->state.file)}};

    activity_add(b->server->activity, &event);
}

static void note_failure(struct daily_backup *b, enum backup_step step, const struct err *err)
{
    b->paused_until_ms = loop_now_ms(b->server->loop) + RETRY_MS;
    log_error("the daily backup was not %s, trying again in 10 minutes: %s",
              step == BACKUP_COPY ? "copied" : "made", err->text);
    if (step == BACKUP_COPY)
        problem_raise(&b->problem, PROBLEM_BACKUP_NOT_COPIED,
                      "backup_command has failed on %s (%s): correct it, or its destination; it is "
                      "tried again every 10 minutes, and when the server starts",
                      b->server->name, err->text);
    else
        problem_raise(&b->problem, PROBLEM_BACKUP_FAILED,
                      "the daily backup has failed on %s (%s): check its disk; it is tried again "
                      "every 10 minutes",
                      b->server->name, err->text);
}

static void on_done(void *owner, void *data, const struct err *failure)
{
    struct daily_backup *b = owner;
    const struct backup_work *w = data;

    b->work = NULL;
    timer_in(&b->timer, 0);
    if (failure) {
        note_failure(b, BACKUP_MAKE, failure);
        return;
    }
    b->state = w->state;
    if (w->failed) {
        note_failure(b, w->failed, &w->err);
        return;
    }
    problem_clear(&b->problem);
    log_info("the daily backup is done file=%s copied=%d", b->state.file, w->command != NULL);
    if (w->command)
        record_copy(b);
}

static void begin(struct daily_backup *b, enum backup_step step, const struct backup_mark *mark)
{
    const struct server_state *s = b->server;
    const char *command = s->settings.backup_command;
    struct backup_work *w = MEM_NEW(struct backup_work);

    str_fit(w->state_dir, sizeof(w->state_dir), str_from(s->settings.state_dir));
    str_fit(w->config_dir, sizeof(w->config_dir), str_from(s->config_dir));
    str_fit(w->server, sizeof(w->server), str_from(s->name));
    w->command = command ? str_dup(str_from(command)) : NULL;
    w->keep = s->settings.keep_backups;
    w->step = step;
    w->mark = *mark;
    w->now_ms = loop_wall_ms(s->loop);
    w->state = b->state;
    b->began_ms = loop_now_ms(s->loop);
    b->work = offload_start(
        s->loop, &(struct offload_job){STR("the daily backup"), w, work, release}, 0, on_done, b);
}

/* The stored record counts, because a new passphrase is in use here before it is stored. The stages
 * of a rotation cause no backups. */
static struct backup_mark find_mark(const struct daily_backup *b)
{
    struct backup_mark mark = b->state.mark;
    struct store_kv row, jwts;
    struct ca_view v;
    struct err unread;
    struct arena a;

    ca_view(b->server->ca, &v);
    mark.offline_ms = v.offline_ms;
    arena_init(&a);
    if (v.stage == CA_STEADY &&
        store_get(b->server->store, STR(AUTHORITY_ROW), &a, &row, &unread) == 0 &&
        store_get(b->server->store, STR(JWT_KEYS_ROW), &a, &jwts, &unread) == 0)
        hash_sha256_2(row.value, jwts.mod_seq ? jwts.value : STR(""), mark.authority);
    arena_done(&a);
    return mark;
}

static void check(struct task *t, unsigned notes)
{
    struct daily_backup *b = CONTAINER(t, struct daily_backup, task);
    const struct server_state *s = b->server;
    struct backup_mark mark;
    enum backup_step step;

    (void)notes; /* the timer and a change of the authority need the same */
    timer_in(&b->timer, CHECK_MS);
    if (b->work || loop_now_ms(s->loop) < b->paused_until_ms)
        return;
    mark = find_mark(b);
    step = backup_folder_due(&b->state, &mark, s->settings.backup_command, loop_wall_ms(s->loop));
    if (step != BACKUP_NOTHING)
        begin(b, step, &mark);
}

static void on_authority(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events; /* the server's `ca` has the change by the next turn */
    (void)count;
    (void)seq;
    timer_in(&((struct daily_backup *)arg)->timer, 1000);
}

struct daily_backup *daily_backup_new(struct server_state *s, struct err *err)
{
    struct daily_backup *b = MEM_NEW(struct daily_backup);

    b->server = s;
    task_init(&b->task, s->loop, check);
    timer_init(&b->timer, &b->task, 1);
    if (s->settings.keep_backups == 0)
        return b;
    b->watch = store_watch_open(s->store, STR(AUTHORITY_ROW), 0, on_authority, b, err);
    if (!b->watch) {
        daily_backup_free(b);
        return NULL;
    }
    backup_folder_read(s->settings.state_dir, &b->state);
    if (!b->state.made_ms && !s->settings.backup_command)
        b->paused_until_ms = loop_now_ms(s->loop) + FIRST_MS;
    timer_in(&b->timer, 1000);
    return b;
}

void daily_backup_free(struct daily_backup *b)
{
    if (!b)
        return;
    offload_cancel(b->work);
    store_watch_close(b->watch);
    timer_stop(&b->timer);
    task_forget(&b->task);
    problem_clear(&b->problem);
    mem_free(b);
}

/* ---- their age ---- */

int64_t daily_backup_last_ms(const struct daily_backup *b)
{
    return MAX(b->state.made_ms, backup_row_get(b->server->store, BACKUP_MADE));
}

/* A server that makes backups reports its own failures. For the others, an age is only a note: the
 * operator may back up the machine by other means. */
void daily_backup_problems(const struct daily_backup *b, struct problems *p)
{
    const struct server_state *s = b->server;
    const int64_t now_ms = loop_wall_ms(s->loop), last_ms = daily_backup_last_ms(b),
                  copied_ms = backup_row_get(s->store, BACKUP_COPIED);
    struct arena a;

    arena_init(&a);
    if (b->work && loop_now_ms(s->loop) - b->began_ms > HANG_MS)
        problems_add(p, PROBLEM_BACKUP_FAILED,
                     "the daily backup on %s does not end: check its disk, and restart the server",
                     s->name);
    if (s->settings.keep_backups == 0 && !last_ms)
        problems_note(p, "no backup is recorded: set keep_backups = 7 in server.ini for a daily "
                         "one, or run weft backup");
    else if (s->settings.keep_backups == 0 && now_ms - last_ms > OLD_MS)
        problems_note(p,
                      "the last backup is %lld days old: set keep_backups = 7 in server.ini for a "
                      "daily one, or run weft backup",
                      (long long)((now_ms - last_ms) / BACKUP_EVERY_MS));
    if (!s->settings.backup_command && copied_ms && now_ms - copied_ms > OLD_MS &&
        now_ms - copied_ms < COPY_EXPECTED_MS)
        problems_note(p,
                      "no backup was copied off a server since %.*s: set backup_command in each "
                      "server.ini",
                      STR_ARG(expiry_time(&a, copied_ms)));
    arena_done(&a);
}

void daily_backup_metrics(const struct daily_backup *b, struct buf *out)
{
    metric_head(out, "weft_backup_timestamp_seconds", "gauge",
                "When any server last made a backup; 0 if none is recorded.");
    buf_printf(out, "weft_backup_timestamp_seconds %lld\n",
               (long long)(daily_backup_last_ms(b) / 1000));
    metric_head(out, "weft_backup_copy_timestamp_seconds", "gauge",
                "When backup_command last succeeded on any server; 0 if never.");
    buf_printf(out, "weft_backup_copy_timestamp_seconds %lld\n",
               (long long)(backup_row_get(b->server->store, BACKUP_COPIED) / 1000));
}
