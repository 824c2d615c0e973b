#include "cmd/server/upkeep/backup_folder.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "cmd/server/state/settings.h"
#include "mesh/base/text.h"
#include "mesh/base/xxh64.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/spawn.h"
#include "store/records/row.h"

#define STATE_BYTES   4096u
#define NAME_PATTERN  "weft-*-[0-9]???????T??????Z.backup"
#define TIME_BYTES    (sizeof("20260101T000000Z.backup") - 1)
#define ERRORS_BYTES  (64u << 10)
#define QUOTED_BYTES  300u
#define CLOCK_BACK_MS 3600000 /* a backup further in the future was made by a wrong clock */
/* Limit (Servers): Size of the free space that a backup leaves, beside that of the database.
 * If exceeded: The backup fails. A daily one first deletes the older ones, except the newest. */
#define RESERVE_BYTES (256u << 20)
/* Limit (Servers): Time for `backup_command` with a daily backup.
 * If exceeded: It is killed, and tried again. */
#define COMMAND_MS 3600000
/* Limit (Servers): Time for `backup_command` with `latest.backup`.
 * If exceeded: It is killed, and tried again. */
#define LATEST_COMMAND_MS 600000

/* ---- the state ---- */

static const char *state_path(struct arena *a, const char *state_dir, enum backup_kind kind)
{
    return server_path(a, state_dir,
                       kind == BACKUP_DAILY ? SERVER_BACKUPS "/state.json"
                                            : SERVER_BACKUPS "/latest.json");
}

void backup_folder_read(const char *state_dir, enum backup_kind kind, struct backup_state *out)
{
    struct node *root;
    struct err absent;
    struct buf text;
    struct arena a;

    *out = (struct backup_state){0};
    arena_init(&a);
    buf_init(&text, STATE_BYTES);
    if (file_read(state_path(&a, state_dir, kind), &text, &absent) == 0 &&
        json_read(buf_str(&text), &a, &root, &absent) == 0 &&
        hex_decode(node_text(root, "authority"), out->mark.authority, HASH_BYTES)) {
        str_fit(out->file, sizeof(out->file), node_text(root, "file"));
        out->made_ms = MAX(row_number(root, "made"), 0);
        out->mark.offline_ms = row_number(root, "offline");
        str_fit(out->point.epoch, sizeof(out->point.epoch), node_text(root, "epoch"));
        out->point.seq = row_number(root, "seq");
        out->point.revision = row_number(root, "revision");
        out->point.daily_ms = row_number(root, "daily");
        out->copied_by = (uint64_t)row_number(root, "copiedBy");
    }
    buf_done(&text);
    arena_done(&a);
}

static int write_state(const struct backup_work *work, struct arena *a, struct err *err)
{
    const struct backup_state *s = &work->state;
    struct row_writer text;
    struct json_writer *w = row_begin(&text, STATE_BYTES);

    json_cstr(w, "file", s->file);
    json_int(w, "made", s->made_ms);
    json_hex(w, "authority", s->mark.authority, HASH_BYTES);
    json_int(w, "offline", s->mark.offline_ms);
    json_cstr(w, "epoch", s->point.epoch);
    json_int(w, "seq", s->point.seq);
    json_int(w, "revision", s->point.revision);
    json_int(w, "daily", s->point.daily_ms);
    json_uint(w, "copiedBy", s->copied_by);
    return file_write(state_path(a, work->state_dir, work->kind), row_end(&text, a), 0600, err);
}

uint64_t backup_command_sum(const char *command)
{
    return xxh64(str_from(command), 0) >> 16 | 1;
}

bool backup_needs_copy(const struct backup_state *s, const char *command)
{
    return command && s->copied_by != backup_command_sum(command);
}

enum backup_step backup_folder_due(const struct backup_state *s, const struct backup_mark *mark,
                                   const char *command, int64_t now_ms)
{
    if (!s->made_ms || now_ms - s->made_ms >= BACKUP_EVERY_MS ||
        s->made_ms - now_ms > CLOCK_BACK_MS || !hash_eq(s->mark.authority, mark->authority) ||
        s->mark.offline_ms != mark->offline_ms)
        return BACKUP_MAKE;
    return backup_needs_copy(s, command) ? BACKUP_COPY : BACKUP_NOTHING;
}

/* ---- files ---- */

static int by_time(const void *a, const void *b)
{
    const char *x = *(const char *const *)a, *y = *(const char *const *)b;

    return strcmp(x + strlen(x) - TIME_BYTES, y + strlen(y) - TIME_BYTES);
}

/* List the paths of the daily backups but `except`, the oldest first. What an interrupted backup
 * has left is deleted. */
static int list_backups(const char *dir, const char *except, struct arena *a, const char ***paths,
                        size_t *count, struct err *err)
{
    static const char *const any[] = {"", NULL};
    char **names = NULL;
    size_t all = 0;

    if (file_list(dir, any, &names, &all, err))
        return -1;
    *paths = ARENA_ARRAY(a, all + 1, const char *);
    *count = 0;
    for (size_t i = 0; i < all; i++) {
        if (fnmatch(NAME_PATTERN ".partial*", names[i], 0) == 0)
            (void)unlink(server_path(a, dir, names[i])); /* or the next time */
        else if (fnmatch(NAME_PATTERN, names[i], 0) == 0 && strcmp(names[i], except) != 0)
            (*paths)[(*count)++] = server_path(a, dir, names[i]);
    }
    file_list_free(names, all);
    qsort((void *)*paths, *count, sizeof(**paths), by_time);
    return 0;
}

static bool has_room(const char *dir, const char *database)
{
    struct statvfs disk;
    struct stat st;

    return statvfs(dir, &disk) || stat(database, &st) ||
           (uint64_t)disk.f_bavail * disk.f_frsize >= 2 * (uint64_t)st.st_size + RESERVE_BYTES;
}

/* Backups must not fill the disk that the database needs. */
static int make_room(const struct backup_work *w, const char *dir, struct arena *a, struct err *err)
{
    const char *database = server_path(a, w->state_dir, SERVER_DATABASE), **paths;
    size_t count;

    if (file_mkdirs(dir, 0700, err) || list_backups(dir, "", a, &paths, &count, err))
        return -1;
    for (size_t i = 0; w->kind == BACKUP_DAILY && i + 1 < count && !has_room(dir, database); i++)
        (void)unlink(paths[i]); /* the check below reports the result */
    if (has_room(dir, database))
        return 0;
    return err_set(err, ERR_FULL, "the disk of %s has less than %u MB beside twice the database",
                   dir, RESERVE_BYTES >> 20);
}

static int delete_old(const char *dir, const char *newest, unsigned keep, struct arena *a,
                      struct err *err)
{
    const char **paths;
    size_t count;

    if (list_backups(dir, newest, a, &paths, &count, err))
        return -1;
    for (size_t i = 0; i + keep <= count; i++) {
        if (unlink(paths[i]))
            return err_errno(err, ERR_IO, "cannot delete %s", paths[i]);
    }
    return 0;
}

/* ---- child processes ---- */

/* Fails with the end of the program's standard error unless its exit code is 0. */
static int run(const char *const *argv, int in, int64_t timeout_ms, struct err *err)
{
    struct spawn s = spawn_command(argv);
    struct buf errors;
    struct str said;
    int status = 0, rc;

    s.in = in;
    s.out = SPAWN_NULL;
    s.has_own_group = true;
    s.is_users = strcmp(argv[0], SPAWN_SELF) != 0;
    buf_init(&errors, ERRORS_BYTES);
    rc = spawn_run(&s, timeout_ms, NULL, &errors, &status, err);
    said = str_trim(buf_str(&errors));
    said = str_sub(said, said.n - MIN(said.n, QUOTED_BYTES), QUOTED_BYTES);
    if (rc == 0 && status != 0) {
        rc = err_set(err, ERR_IO, "%s %d%s%.*s", WIFEXITED(status) ? "exit code" : "signal",
                     WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status), said.n ? ": " : "",
                     STR_ARG(said));
        for (char *c = err->text; *c; c++) {
            if (*c < ' ' || *c > '~')
                *c = ' ';
        }
    }
    buf_done(&errors);
    return rc;
}

/* A name that no file has: a new root can follow a backup within its second. */
static void name_backup(const struct backup_work *w, const char *dir, int64_t at_ms,
                        struct arena *a, char *out)
{
    time_t at = (time_t)(at_ms / 1000);
    char text[32];
    struct tm tm;

    do {
        (void)strftime(text, sizeof(text), "%Y%m%dT%H%M%SZ", gmtime_r(&at, &tm));
        (void)snprintf(out, BACKUP_NAME_BYTES, "weft-%s-%s.backup", w->server, text);
        at++;
    } while (file_exists(server_path(a, dir, out)));
}

/* A child process makes it: a second opening of the database would release the server's locks. */
static int make_file(const struct backup_work *w, const char *path, struct err *err)
{
    const char *const argv[] = {
        SPAWN_SELF,    "backup",    path,    "--config-dir",
        w->config_dir, "--context", "local", w->kind == BACKUP_LATEST ? "--child" : NULL,
        NULL};

    return run(argv, SPAWN_NULL, SPAWN_NO_TIMEOUT, err);
}

/* Has the root's key left the server since the previous backup? */
static bool went_offline(const struct backup_work *w)
{
    return w->mark.offline_ms && w->mark.offline_ms != w->state.mark.offline_ms;
}

static int make_daily(struct backup_work *w, const char *dir, struct arena *a, struct err *err)
{
    struct backup_state made = {.made_ms = w->now_ms, .mark = w->mark, .point = w->point};

    name_backup(w, dir, w->now_ms, a, made.file);
    if (make_room(w, dir, a, err) || make_file(w, server_path(a, dir, made.file), err) ||
        delete_old(dir, made.file, went_offline(w) ? 1 : w->keep, a, err))
        return -1;
    w->state = made;
    return write_state(w, a, err);
}

/* After the restore of an older backup, the previous file may be the only one with the later
 * changes. It then stays among the daily ones, unless it has a root's key that is offline now. */
static int keep_if_newer(const struct backup_work *w, const char *dir, struct arena *a,
                         struct err *err)
{
    const char *path = server_path(a, dir, SERVER_LATEST_BACKUP);
    char name[BACKUP_NAME_BYTES];

    if (!w->state.made_ms || strcmp(w->state.point.epoch, w->point.epoch) == 0 || went_offline(w) ||
        !file_exists(path))
        return 0;
    name_backup(w, dir, w->state.made_ms, a, name);
    if (rename(path, server_path(a, dir, name)))
        return err_errno(err, ERR_IO, "cannot rename %s", path);
    return 0;
}

/* The new file is complete before it gets the name. */
static int make_latest(struct backup_work *w, const char *dir, struct arena *a, struct err *err)
{
    const char *path = server_path(a, dir, SERVER_LATEST_BACKUP), *next;
    char name[BACKUP_NAME_BYTES];

    name_backup(w, dir, w->now_ms, a, name);
    next = arena_printf(a, "%s/%s.partial-latest", dir, name).p;
    if (make_room(w, dir, a, err) || make_file(w, next, err) || keep_if_newer(w, dir, a, err))
        return -1;
    if (rename(next, path))
        return err_errno(err, ERR_IO, "cannot replace %s", path);
    w->state = (struct backup_state){
        .file = SERVER_LATEST_BACKUP, .made_ms = w->now_ms, .mark = w->mark, .point = w->point};
    return write_state(w, a, err); /* which syncs the folder */
}

/* Without pipefail, a pipe whose first program is missing would store an empty file and succeed. */
static int copy(struct backup_work *w, const char *dir, struct arena *a, struct err *err)
{
    const char *path = server_path(a, dir, w->state.file);
    const char *const bash[] = {"/bin/bash", "--norc",         "-e", "-o", "pipefail", "-c",
                                w->command,  "backup_command", path, NULL};
    const char *const sh[] = {"/bin/sh", "-e", "-c", w->command, "backup_command", path, NULL};
    int fd = open(path, O_RDONLY | O_CLOEXEC), rc;

    if (fd < 0)
        return err_errno(err, ERR_IO, "cannot open %s", path);
    rc = run(file_exists(bash[0]) ? bash : sh, fd,
             w->kind == BACKUP_DAILY ? COMMAND_MS : LATEST_COMMAND_MS, err);
    (void)close(fd); /* it was only read */
    w->state.copied_by = rc == 0 ? backup_command_sum(w->command) : 0;
    return rc ? -1 : write_state(w, a, err);
}

void backup_folder_make(struct backup_work *w)
{
    const char *dir;
    struct arena a;

    arena_init(&a);
    dir = server_path(&a, w->state_dir, SERVER_BACKUPS);
    if ((w->step == BACKUP_MAKE || file_is_absent(server_path(&a, dir, w->state.file))) &&
        (w->kind == BACKUP_DAILY ? make_daily : make_latest)(w, dir, &a, &w->err))
        w->failed = BACKUP_MAKE;
    arena_done(&a);
}

void backup_folder_copy(struct backup_work *w)
{
    struct arena a;

    arena_init(&a);
    if (copy(w, server_path(&a, w->state_dir, SERVER_BACKUPS), &a, &w->err))
        w->failed = BACKUP_COPY;
    arena_done(&a);
}
