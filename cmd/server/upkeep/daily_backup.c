#include "cmd/server/upkeep/daily_backup.h"

#include "cmd/server/auth/activity.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/certs/key_row.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/state/module.h"
#include "cmd/server/upkeep/backup_folder.h"
#include "cmd/server/upkeep/expiries.h"
#include "cmd/server/upkeep/latest_backup.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "store/records/backup_rows.h"
#include "store/records/registry.h"
#include "store/records/revision.h"
#include "store/store.h"

#define CHECK_MS  60000
#define SETTLE_MS 1000 /* after a change, for those that come with it */
#define FIRST_MS                                                                                   \
    600000             /* from the start to the very first daily backup: a mesh is set up by then */
#define START_MS 30000 /* from the start to latest.backup, unless a command awaits it */
#define RETRY_MS 600000
#define OLD_MS   (2 * BACKUP_EVERY_MS)
#define LATE_MS  60000 /* for work that holds up a change */
#define HANG_MS  (2 * 3600000ll)
/* For this long after the last copy, its absence is taken for a mistake. */
#define COPY_EXPECTED_MS (30 * BACKUP_EVERY_MS)

/* The backups of one kind. */
struct series {
    enum backup_kind kind;
    const char *name;
    struct backup_state state;
    int64_t paused_until_ms; /* on the loop's clock */
    enum backup_step failed; /* at the last try */
    struct err err;
};

/* Work on a thread. */
struct job_slot {
    struct offload *work;
    struct series *series; /* NULL without `work` */
    int64_t began_ms;      /* of the backup, on the loop's clock */
    bool is_outdated;      /* a newer file was made meanwhile */
};

struct daily_backup {
    struct server_state *server;
    struct series daily, latest;
    int64_t changed_seq; /* of the last write that needs a backup */
    int64_t start_revision;
    struct store_watch *watch;
    struct task task;
    struct timer timer;
    struct job_slot making, copying;
    int64_t next_check_ms; /* on the loop's clock */
    struct problem *problem;
};

/* ---- making them ---- */

static void make(void *data)
{
    backup_folder_make(data);
}

static void copy(void *data)
{
    backup_folder_copy(data);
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
                                                 .object = str_from(b->daily.state.file)}};

    activity_add(b->server->activity, &event);
}

static void check_within(struct daily_backup *b, int64_t ms)
{
    b->next_check_ms = MIN(b->next_check_ms, loop_now_ms(b->server->loop) + ms);
    timer_set(&b->timer, b->next_check_ms);
}

/* Both kinds mostly fail for one reason, so there is one problem. */
static void update_problem(struct daily_backup *b)
{
    const struct series *x = b->daily.failed ? &b->daily : &b->latest;
    const char *when = x == &b->daily ? "every 10 minutes" : "twice a minute";

    if (x->failed == BACKUP_COPY)
        problem_raise(&b->problem, PROBLEM_BACKUP_NOT_COPIED,
                      "backup_command has failed on %s (%s): correct it, or its destination; it is "
                      "tried again %s, and when the server starts",
                      b->server->name, x->err.text, when);
    else if (x->failed)
        problem_raise(&b->problem, PROBLEM_BACKUP_FAILED,
                      "%s has failed on %s (%s): check its disk; it is tried again %s", x->name,
                      b->server->name, x->err.text, when);
    else
        problem_clear(&b->problem);
}

static void note_failure(struct daily_backup *b, struct series *x, enum backup_step step,
                         const struct err *err)
{
    if (x == &b->daily || x->failed != step)
        log_error("%s was not %s, will try again: %s", x->name,
                  step == BACKUP_COPY ? "copied" : "made", err->text);
    x->failed = step;
    x->err = *err;
    x->paused_until_ms =
        loop_now_ms(b->server->loop) + (x == &b->daily ? RETRY_MS : LATEST_GAP_LONG_MS);
}

static void note_success(struct daily_backup *b, struct series *x, int64_t began_ms)
{
    const int64_t now_ms = loop_now_ms(b->server->loop);
    const bool is_copied = b->server->settings.backup_command != NULL;

    log_info("%s is done file=%s revision=%lld copied=%d", x->name, x->state.file,
             (long long)x->state.point.revision, is_copied);
    if (x == &b->latest) {
        x->paused_until_ms = now_ms + latest_backup_gap_ms(now_ms - began_ms);
        if (x->failed && b->daily.failed) /* the cause may be gone */
            b->daily.paused_until_ms = 0;
    } else if (is_copied) {
        record_copy(b);
        b->latest.state.copied_by = 0; /* the command may write both to one file */
    }
    x->failed = BACKUP_NOTHING;
}

static void finish(struct daily_backup *b, struct job_slot job, enum backup_step failed,
                   const struct err *err)
{
    if (failed)
        note_failure(b, job.series, failed, err);
    else
        note_success(b, job.series, job.began_ms);
    update_problem(b);
}

static void on_copied(void *owner, void *data, const struct err *failure)
{
    struct daily_backup *b = owner;
    const struct backup_work *w = data;
    const struct job_slot job = b->copying;

    b->copying = (struct job_slot){0};
    check_within(b, 0);
    if (!failure && !job.is_outdated)
        job.series->state = w->state;
    finish(b, job, failure ? BACKUP_COPY : w->failed, failure ? failure : &w->err);
}

static void begin_copy(struct daily_backup *b, struct job_slot job, const struct backup_work *made)
{
    struct backup_work *w = MEM_NEW(struct backup_work);

    *w = *made;
    w->command = str_dup(str_from(made->command));
    b->copying = job;
    b->copying.work = offload_start(
        b->server->loop, &(struct offload_job){str_from(job.series->name), w, copy, release}, 0,
        on_copied, b);
}

static void on_made(void *owner, void *data, const struct err *failure)
{
    struct daily_backup *b = owner;
    const struct backup_work *w = data;
    const struct job_slot job = b->making;
    const int64_t now_ms = loop_now_ms(b->server->loop);

    b->making = (struct job_slot){0};
    check_within(b, 0);
    if (!failure && !w->failed && w->command && !b->copying.work) {
        begin_copy(b, job, w);
        return;
    }
    if (!failure)
        job.series->state = w->state;
    if (failure || w->failed || !w->command) {
        finish(b, job, failure ? BACKUP_MAKE : w->failed, failure ? failure : &w->err);
        return;
    }
    b->copying.is_outdated = b->copying.series == job.series; /* this one is copied later */
    job.series->paused_until_ms = now_ms + latest_backup_gap_ms(now_ms - job.began_ms);
}

static struct backup_point find_point(const struct daily_backup *b)
{
    const struct server_state *s = b->server;
    struct backup_point point = {.seq = store_seq(s->store),
                                 .revision = revision_current(s->revisions),
                                 .daily_ms = b->daily.state.made_ms};

    str_fit(point.epoch, sizeof(point.epoch), str_from(store_epoch(s->store)));
    return point;
}

static void begin(struct daily_backup *b, struct series *x, enum backup_step step,
                  const struct backup_mark *mark)
{
    const struct server_state *s = b->server;
    const char *command = s->settings.backup_command;
    struct backup_work *w = MEM_NEW(struct backup_work);

    str_fit(w->state_dir, sizeof(w->state_dir), str_from(s->settings.state_dir));
    str_fit(w->config_dir, sizeof(w->config_dir), str_from(s->config_dir));
    str_fit(w->server, sizeof(w->server), str_from(s->name));
    w->command = command ? str_dup(str_from(command)) : NULL;
    w->keep = s->settings.keep_backups;
    w->kind = x->kind;
    w->step = step;
    w->mark = *mark;
    w->point = find_point(b);
    w->now_ms = loop_wall_ms(s->loop);
    w->state = x->state;
    b->changed_seq = MIN(b->changed_seq, w->point.seq); /* a new epoch may count anew */
    b->making = (struct job_slot){.series = x, .began_ms = loop_now_ms(s->loop)};
    b->making.work = offload_start(
        s->loop, &(struct offload_job){str_from(x->name), w, make, release}, 0, on_made, b);
}

static int read_other_keys(struct store *s, struct arena *a, struct str *out, struct err *err)
{
    *out = STR("");
    for (const struct server_module *const *m = server_modules; *m; m++) {
        struct store_kv row = {0};

        if ((*m)->key_row && store_get(s, str_from((*m)->key_row->name), a, &row, err))
            return -1;
        if (row.mod_seq)
            *out = arena_printf(a, "%.*s%.*s", STR_ARG(*out), STR_ARG(row.value));
    }
    return 0;
}

/* The stored record counts, because a new passphrase is in use here before it is stored. The stages
 * of a rotation cause no backups. */
static struct backup_mark find_mark(const struct daily_backup *b)
{
    struct backup_mark mark = b->daily.state.mark;
    struct store_kv row;
    struct str others;
    struct ca_view v;
    struct err unread;
    struct arena a;

    ca_view(b->server->ca, &v);
    mark.offline_ms = v.offline_ms;
    arena_init(&a);
    if (v.stage == CA_STEADY &&
        store_get(b->server->store, STR(AUTHORITY_ROW), &a, &row, &unread) == 0 &&
        read_other_keys(b->server->store, &a, &others, &unread) == 0)
        hash_sha256_2(row.value, others, mark.authority);
    arena_done(&a);
    return mark;
}

static enum backup_step latest_step(const struct daily_backup *b)
{
    const struct backup_point now = find_point(b);

    return latest_backup_due(&b->latest.state, &now, b->changed_seq,
                             b->server->settings.backup_command);
}

/* After a reset to a snapshot, the copy is the newer file, and only an agent can tell. */
static bool awaits_first_agent(const struct daily_backup *b)
{
    const struct server_state *s = b->server;
    const struct registry_host *h;
    bool awaits = false;

    if (!s->settings.backup_command || store_is_shared(s->store) ||
        revision_current(s->revisions) != b->start_revision)
        return false;
    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        if (presence_has_agent(s->presences, h->id))
            return false;
        awaits |= h->state == REGISTRY_ACTIVE && presence_is_awaited(s->presences, h->id);
    }
    return awaits;
}

/* A server whose copy of the store is stale waits, or it could overwrite another's newer file. */
static int64_t latest_wait_ms(const struct daily_backup *b)
{
    const struct server_state *s = b->server;
    const struct store_server *servers;
    const size_t count = store_servers(s->store, &servers);
    size_t own = 0;

    if (loop_now_ms(s->loop) < b->latest.paused_until_ms)
        return b->latest.paused_until_ms - loop_now_ms(s->loop);
    if (store_is_stale(s->store) || hold_is_possible(s) || awaits_first_agent(b))
        return SETTLE_MS; /* a copy may be newer */
    while (own + 1 < count && !servers[own].is_self)
        own++;
    return s->settings.backup_command ? latest_backup_wait_ms(own, count, loop_wall_ms(s->loop))
                                      : 0;
}

static void check(struct task *t, unsigned notes)
{
    struct daily_backup *b = CONTAINER(t, struct daily_backup, task);
    const struct server_state *s = b->server;
    struct backup_mark mark;
    enum backup_step step;
    int64_t wait_ms;

    (void)notes; /* there is one timer */
    b->next_check_ms = INT64_MAX;
    check_within(b, CHECK_MS);
    if (b->making.work)
        return;
    mark = find_mark(b);
    step = backup_folder_due(&b->daily.state, &mark, s->settings.backup_command,
                             loop_wall_ms(s->loop));
    if (step != BACKUP_NOTHING && !b->copying.work &&
        loop_now_ms(s->loop) >= b->daily.paused_until_ms) {
        begin(b, &b->daily, step, &mark);
        return;
    }
    step = latest_step(b);
    if (step == BACKUP_NOTHING || (step == BACKUP_COPY && b->copying.work))
        return;
    wait_ms = latest_wait_ms(b);
    if (b->copying.work) /* a command that hangs must not hold up the local file */
        wait_ms = MAX(wait_ms, b->copying.began_ms + LATEST_GAP_LONG_MS - loop_now_ms(s->loop));
    if (wait_ms > 0)
        check_within(b, wait_ms);
    else
        begin(b, &b->latest, step, &mark);
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct daily_backup *b = arg;

    for (size_t i = 0; i < count; i++) {
        if (latest_backup_follows(events[i].key)) {
            b->changed_seq = seq;
            check_within(b, SETTLE_MS);
            return;
        }
    }
}

/* The store's log tells of the changes since latest.backup, as before a crash. If it does not reach
 * back that far, there may have been one. */
static int watch_changes(struct daily_backup *b, struct err *err)
{
    struct store *store = b->server->store;
    int64_t from_seq = b->latest.state.point.seq + 1;

    if (from_seq <= store_compacted(store)) {
        b->changed_seq = store_seq(store);
        from_seq = 0;
    }
    b->watch = store_watch_open(store, STR(""), from_seq, on_rows, b, err);
    return b->watch ? 0 : -1;
}

struct daily_backup *daily_backup_new(struct server_state *s, struct err *err)
{
    struct daily_backup *b = MEM_NEW(struct daily_backup);

    *b = (struct daily_backup){.server = s,
                               .daily = {.kind = BACKUP_DAILY, .name = "the daily backup"},
                               .latest = {.kind = BACKUP_LATEST, .name = "the latest backup"},
                               .start_revision = revision_current(s->revisions),
                               .next_check_ms = INT64_MAX};
    task_init(&b->task, s->loop, check);
    timer_init(&b->timer, &b->task, 1);
    if (s->settings.keep_backups == 0)
        return b;
    backup_folder_read(s->settings.state_dir, BACKUP_DAILY, &b->daily.state);
    backup_folder_read(s->settings.state_dir, BACKUP_LATEST, &b->latest.state);
    if (watch_changes(b, err)) {
        daily_backup_free(b);
        return NULL;
    }
    if (!s->settings.backup_command) {
        b->daily.paused_until_ms = b->daily.state.made_ms ? 0 : loop_now_ms(s->loop) + FIRST_MS;
        b->latest.paused_until_ms = loop_now_ms(s->loop) + START_MS;
    }
    check_within(b, SETTLE_MS);
    return b;
}

void daily_backup_free(struct daily_backup *b)
{
    if (!b)
        return;
    offload_cancel(b->making.work);
    offload_cancel(b->copying.work);
    store_watch_close(b->watch);
    timer_stop(&b->timer);
    task_forget(&b->task);
    problem_clear(&b->problem);
    mem_free(b);
}

/* ---- their age ---- */

/* Of any server, without latest.backup; 0: none. */
static int64_t last_recorded_ms(const struct daily_backup *b)
{
    return MAX(b->daily.state.made_ms, backup_row_get(b->server->store, BACKUP_MADE));
}

void daily_backup_write_status(const struct daily_backup *b, struct json_writer *w)
{
    const struct backup_state *latest = &b->latest.state;
    const int64_t last_ms = MAX(last_recorded_ms(b), latest->made_ms);

    json_bool(w, "dailyBackups", b->server->settings.keep_backups > 0);
    if (last_ms)
        json_time(w, "lastBackup", last_ms);
    if (latest->made_ms)
        json_int(w, "backupRevision", latest->point.revision);
}

static void add_slow_work(const struct daily_backup *b, const struct job_slot *job,
                          struct problems *p)
{
    const struct server_state *s = b->server;
    const int64_t took_ms = loop_now_ms(s->loop) - job->began_ms;
    const bool holds_up_change = job->series == &b->latest || latest_step(b) != BACKUP_NOTHING;

    if (took_ms > HANG_MS)
        problems_add(p, PROBLEM_BACKUP_FAILED,
                     "%s on %s does not end: check its disk, and restart the server",
                     job->series->name, s->name);
    else if (took_ms > LATE_MS && holds_up_change && job == &b->copying)
        problems_add(p, PROBLEM_BACKUP_NOT_COPIED,
                     "%s on %s has run for over a minute, so the last changes are in no copy: "
                     "check whether backup_command hangs",
                     job->series->name, s->name);
    else if (took_ms > LATE_MS && holds_up_change)
        problems_add(p, PROBLEM_BACKUP_FAILED,
                     "%s on %s has run for over a minute, so the last changes may be in no "
                     "backup: check its disk",
                     job->series->name, s->name);
}

/* A server that makes backups reports its own failures. For the others, an age is only a note: the
 * operator may back up the machine by other means. */
void daily_backup_problems(const struct daily_backup *b, struct problems *p)
{
    const struct server_state *s = b->server;
    const int64_t now_ms = loop_wall_ms(s->loop), last_ms = last_recorded_ms(b),
                  copied_ms = backup_row_get(s->store, BACKUP_COPIED);
    struct arena a;

    arena_init(&a);
    if (b->copying.work || b->making.work)
        add_slow_work(b, b->copying.work ? &b->copying : &b->making, p);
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
    metric_head(
        out, "weft_backup_timestamp_seconds", "gauge",
        "When any server last made a backup other than latest.backup; 0 if none is recorded.");
    buf_printf(out, "weft_backup_timestamp_seconds %lld\n",
               (long long)(last_recorded_ms(b) / 1000));
    metric_head(out, "weft_backup_copy_timestamp_seconds", "gauge",
                "When backup_command last copied a daily backup on any server; 0 if never.");
    buf_printf(out, "weft_backup_copy_timestamp_seconds %lld\n",
               (long long)(backup_row_get(b->server->store, BACKUP_COPIED) / 1000));
}
