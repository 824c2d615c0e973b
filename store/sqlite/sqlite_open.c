/* Opening a database, a new one or one that must be whole, and closing it. */
#include "store/sqlite/sqlite_parts.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/clock.h"
#include "store/sqlite/migrate.h"

#define ROW             "key, value, create_seq, mod_seq, version"
#define KEY             "key, '', create_seq, mod_seq, version"
#define BUSY_TIMEOUT_MS 2000       /* a person's sqlite3 shell may hold a lock for a moment */
#define QUICK           "PRAGMA quick_check(1)" /* pages and rows; the other looks at indexes too */

static const char *const sql[SQL_COUNT] = {
    [SQL_BEGIN] = "BEGIN IMMEDIATE",
    [SQL_COMMIT] = "COMMIT",
    [SQL_ROLLBACK] = "ROLLBACK",
    [SQL_GET] = "SELECT " ROW " FROM kv WHERE key = ?1",
    [SQL_LIST] = "SELECT " ROW " FROM kv WHERE key >= ?1 AND key < ?2 ORDER BY key LIMIT ?3",
    [SQL_LIST_DOWN] =
        "SELECT " ROW " FROM kv WHERE key >= ?1 AND key < ?2 ORDER BY key DESC LIMIT ?3",
    [SQL_KEYS] = "SELECT " KEY " FROM kv WHERE key >= ?1 AND key < ?2 ORDER BY key LIMIT ?3",
    [SQL_KEYS_DOWN] =
        "SELECT " KEY " FROM kv WHERE key >= ?1 AND key < ?2 ORDER BY key DESC LIMIT ?3",
    [SQL_INSERT] = "INSERT INTO kv (key, value, mod_seq, create_seq, version) "
                   "VALUES (?1, ?2, ?3, ?4, ?5)",
    [SQL_UPDATE] =
        "UPDATE kv SET value = ?2, mod_seq = ?3, create_seq = ?4, version = ?5 WHERE key = ?1",
    [SQL_DELETE] = "DELETE FROM kv WHERE key = ?1",
    [SQL_LOG] = "INSERT INTO log (seq, key, deleted, create_seq, version) "
                "VALUES (?1, ?2, ?3, ?4, ?5)",
    [SQL_LOG_KEEP] = "UPDATE log SET value = (SELECT value FROM kv WHERE key = ?1) "
                     "WHERE seq = ?2 AND key = ?1 AND NOT deleted",
    [SQL_LOG_TRIM] = "DELETE FROM log WHERE seq <= ?1",
    [SQL_LOG_NEXT] = "SELECT min(seq) FROM log WHERE seq >= ?1",
    [SQL_LOG_READ] = "SELECT l.key, coalesce(l.value, k.value, ''), l.deleted, l.create_seq, "
                     "l.version FROM log AS l LEFT JOIN kv AS k ON k.key = l.key "
                     "AND k.mod_seq = l.seq WHERE l.seq = ?1 ORDER BY l.id",
    [SQL_META_GET] = "SELECT value FROM meta WHERE name = ?1",
    [SQL_META_SET] = "INSERT INTO meta (name, value) VALUES (?1, ?2) "
                     "ON CONFLICT (name) DO UPDATE SET value = excluded.value",
};

int db_exec(sqlite3 *db, const char *text, struct err *err)
{
    int rc = sqlite3_exec(db, text, NULL, NULL, NULL);

    return rc == SQLITE_OK ? 0 : db_failed(db, rc, err);
}

int db_pragma(sqlite3 *db, const char *text, int64_t *out, char *copy, size_t copy_bytes,
              struct err *err)
{
    sqlite3_stmt *st = NULL;
    int rc = sqlite3_prepare_v2(db, text, -1, &st, NULL);

    if (rc == SQLITE_OK)
        rc = sqlite3_step(st);
    if (rc != SQLITE_ROW) {
        db_failed(db, rc, err);
        sqlite3_finalize(st);
        return -1;
    }
    if (out)
        *out = sqlite3_column_int64(st, 0);
    if (copy)
        snprintf(copy, copy_bytes, "%s", (const char *)sqlite3_column_text(st, 0));
    sqlite3_finalize(st);
    return 0;
}

int db_take_lock(const char *path, int flags, int *fd, struct err *err)
{
    char name[PATH_BYTES];
    int n = snprintf(name, sizeof(name), "%s.lock", path), rc = 0;

    if (n < 0 || (size_t)n >= sizeof(name))
        return err_set(err, ERR_INVALID, "%s: the path is too long", path);
    *fd = open(name, flags | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (*fd < 0)
        return errno == ENOENT && !(flags & O_CREAT) ? 0 : err_errno(err, ERR_IO, "%s", name);
    if (flock(*fd, LOCK_EX | LOCK_NB) == 0)
        return 0;
    if (errno == EWOULDBLOCK)
        rc = err_set(err, ERR_CONFLICT, "%s is open in another weft server: stop that one first",
                     path);
    else
        rc = err_errno(err, ERR_IO, "%s", name);
    close(*fd);
    *fd = -1;
    return rc;
}

int store_lock(const char *path, struct err *err)
{
    int fd = -1;

    return db_take_lock(path, O_RDWR | O_CREAT, &fd, err) ? -1 : fd;
}

int db_make_file(const char *path, int flags, struct err *err)
{
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW | flags, 0600);

    if (fd < 0)
        return err_errno(err, errno == EEXIST ? ERR_CONFLICT : ERR_IO, "%s", path);
    if (fchmod(fd, 0600)) {
        close(fd);
        return err_errno(err, ERR_IO, "%s", path);
    }
    close(fd);
    return 0;
}

int db_real_path(const char *path, char out[PATH_BYTES], struct err *err)
{
    const char *slash = strrchr(path, '/');
    struct str folder = slash ? (struct str){path, (size_t)(slash - path) + 1} : STR("./");
    char real[PATH_MAX];
    int n = snprintf(out, PATH_BYTES, "%.*s", STR_ARG(folder));

    if (n < 0 || n >= PATH_BYTES)
        return err_set(err, ERR_INVALID, "%s: the path is too long", path);
    if (!realpath(out, real))
        return err_errno(err, errno == ENOENT ? ERR_MISSING : ERR_IO, "%s", path);
    n = snprintf(out, PATH_BYTES, "%s/%s", real, slash ? slash + 1 : path);
    return n < 0 || n >= PATH_BYTES ? err_set(err, ERR_INVALID, "%s: the path is too long", path)
                                    : 0;
}

int db_open(const char *path, int flags, sqlite3 **db, struct err *err)
{
    char real[PATH_BYTES];
    int rc;

    if (db_real_path(path, real, err))
        return -1;
    db_wipe_freed_memory();
    rc = sqlite3_open_v2(real, db, flags | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_NOFOLLOW, NULL);
    if (rc != SQLITE_OK)
        return db_failed(*db, rc, err);
    return db_prepare(*db, err);
}

int db_prepare(sqlite3 *db, struct err *err)
{
    sqlite3_extended_result_codes(db, 1);
    sqlite3_busy_timeout(db, BUSY_TIMEOUT_MS);
    sqlite3_db_config(db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
    sqlite3_db_config(db, SQLITE_DBCONFIG_TRUSTED_SCHEMA, 0, NULL);
    return db_exec(db,
                   "PRAGMA trusted_schema = OFF; PRAGMA cell_size_check = ON;"
                   "PRAGMA foreign_keys = ON; PRAGMA synchronous = FULL;"
                   "PRAGMA secure_delete = ON;",
                   err);
}

int db_empty_wal(sqlite3 *db, struct err *err)
{
    int rc;

    sqlite3_busy_timeout(db, 0);
    rc = sqlite3_wal_checkpoint_v2(db, NULL, SQLITE_CHECKPOINT_TRUNCATE, NULL, NULL);
    sqlite3_busy_timeout(db, BUSY_TIMEOUT_MS);
    if (rc == SQLITE_BUSY || rc == SQLITE_LOCKED)
        return err_set(err, ERR_CONFLICT, "the database is being read, as by a backup");
    return rc == SQLITE_OK ? 0 : db_failed(db, rc, err);
}

int db_check(sqlite3 *db, const char *how, int64_t *version, struct err *err)
{
    char verdict[256];
    int64_t id, pages;

    if (db_pragma(db, "PRAGMA application_id", &id, NULL, 0, err) ||
        db_pragma(db, "PRAGMA user_version", version, NULL, 0, err) ||
        db_pragma(db, "PRAGMA page_count", &pages, NULL, 0, err))
        return -1;
    if (id != DATABASE_ID && id != BACKUP_ID && (id != 0 || pages > 0))
        return err_set(err, ERR_INVALID,
                       "it is not weft's database: name another file, or move this one away");
    if (*version > migrate_latest())
        return 0; /* migrate_run says so better */
    if (db_pragma(db, how, NULL, verdict, sizeof(verdict), err))
        return -1;
    if (strcmp(verdict, "ok") != 0)
        return err_set(err, ERR_IO, "the database is damaged (%s): restore a backup", verdict);
    return 0;
}

static int engine_copy(void *arg, const char *path, struct err *err)
{
    return store_backup(arg, path, err);
}

static int engine_apply(void *arg, const char *text, int version, struct err *err)
{
    struct store *s = arg;
    char mark[96];

    snprintf(mark, sizeof(mark), "PRAGMA application_id = %d; PRAGMA user_version = %d; COMMIT",
             DATABASE_ID, version);
    if (db_exec(s->db, "BEGIN IMMEDIATE", err))
        return -1;
    if (db_exec(s->db, text, err) || db_exec(s->db, mark, err)) {
        struct err ignored;

        if (!sqlite3_get_autocommit(s->db))
            (void)db_exec(s->db, "ROLLBACK", &ignored); /* the first error is the one to tell */
        return -1;
    }
    return 0;
}

int db_new_epoch(sqlite3 *db, struct err *err)
{
    char ulid[TEXT_ULID_MAX], text[128];

    snprintf(text, sizeof(text), "INSERT OR REPLACE INTO meta VALUES ('epoch', '%s')",
             text_ulid(clock_wall_ms(), ulid));
    return db_exec(db, text, err);
}

static int prepare_statements(sqlite3 *db, sqlite3_stmt *out[SQL_COUNT], struct err *err)
{
    for (size_t i = 0; i < SQL_COUNT; i++) {
        int rc = sqlite3_prepare_v3(db, sql[i], -1, SQLITE_PREPARE_PERSISTENT, &out[i], NULL);

        if (rc != SQLITE_OK)
            return db_failed(db, rc, err);
    }
    return 0;
}

static void disconnect(sqlite3 *db, sqlite3_stmt *statements[SQL_COUNT])
{
    for (size_t i = 0; i < SQL_COUNT; i++)
        sqlite3_finalize(statements[i]);
    sqlite3_close(db);
}

static int copy_setting(sqlite3 *from, sqlite3 *to, const char *pragma, struct err *err)
{
    char text[64];
    int64_t value;

    if (db_pragma(from, pragma, &value, NULL, 0, err))
        return -1;
    (void)snprintf(text, sizeof(text), "%s = %lld", pragma, (long long)value);
    return db_exec(to, text, err);
}

int db_reconnect(struct store *s, struct err *err)
{
    sqlite3_stmt *statements[SQL_COUNT] = {0};
    sqlite3 *db = NULL;
    int has_moved = 0;

    if (!sqlite3_get_autocommit(s->db))
        return err_set(err, ERR_CONFLICT, "a transaction is under way");
    if (sqlite3_file_control(s->db, "main", SQLITE_FCNTL_HAS_MOVED, &has_moved) || has_moved)
        return err_set(err, ERR_CONFLICT, "%s is no longer the open database", s->path);
    if (db_open(s->path, SQLITE_OPEN_READWRITE, &db, err) ||
        copy_setting(s->db, db, "PRAGMA synchronous", err) ||
        copy_setting(s->db, db, "PRAGMA max_page_count", err) ||
        prepare_statements(db, statements, err)) {
        disconnect(db, statements);
        return -1;
    }
    disconnect(s->db, s->statements);
    s->db = db;
    memcpy(s->statements, statements, sizeof(statements));
    return 0;
}

static int load_state(struct store *s, struct err *err)
{
    int64_t epochs;

    if (prepare_statements(s->db, s->statements, err))
        return -1;
    if (db_meta_get(s, "seq", &s->seq, err) || db_meta_get(s, "compacted", &s->compacted, err))
        return -1;
    if (db_load_kind(s, err) ||
        db_pragma(s->db, "SELECT count(*) FROM meta WHERE name = 'epoch'", &epochs, NULL, 0, err))
        return -1;
    if (epochs == 0 && sqlite3_db_readonly(s->db, "main"))
        return 0; /* its first start was cut short; the next one names it */
    if (epochs == 0 && db_new_epoch(s->db, err))
        return -1;
    return db_pragma(s->db, "SELECT value FROM meta WHERE name = 'epoch'", NULL, s->epoch,
                     sizeof(s->epoch), err);
}

/* The first bytes of a database: https://www.sqlite.org/fileformat.html, 1.3. */
#define HEADER_BYTES   100
#define HEADER_VERSION 18 /* 1: it was closed, or copied, without a write-ahead log */
#define HEADER_ID      68

static int read_header(const char *path, uint8_t out[HEADER_BYTES], struct err *err)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd < 0 ? -1 : read(fd, out, HEADER_BYTES);

    if (n < 0)
        (void)err_errno(err, errno == ENOENT ? ERR_MISSING : ERR_IO, "the database %s", path);
    if (fd >= 0)
        close(fd);
    /* An empty file is what a broken disk leaves: it must not pass for a mesh without members. */
    if (n == 0)
        return err_set(err, ERR_INVALID, "the database %s is empty: restore a backup", path);
    if (n > 0)
        memset(out + n, 0, (size_t)(HEADER_BYTES - n));
    return n < 0 ? -1 : 0;
}

int db_check_place(const char *path, bool may_be_backup, struct err *err)
{
    uint8_t header[HEADER_BYTES];
    char wal[PATH_BYTES + 8];
    struct stat st;

    if (read_header(path, header, err))
        return -1;
    if (!may_be_backup && memcmp(header + HEADER_ID, "wefb", 4) == 0) /* BACKUP_ID */
        return err_set(err, ERR_CONFLICT,
                       "%s is a backup that was copied there: move it away and put it in force with "
                       "weft restore",
                       path);
    (void)snprintf(wal, sizeof(wal), "%s-wal", path);
    if (header[HEADER_VERSION] == 1 && stat(wal, &st) == 0 && st.st_size > 0)
        return err_set(err, ERR_CONFLICT,
                       "%s was copied there, and %s belongs to the database before it, which would "
                       "come back in parts: move both away and put the copy in force with weft "
                       "restore",
                       path, wal);
    return 0;
}

static int prepare_file(struct store *s, struct err *err)
{
    struct migrate_engine engine = {engine_copy, engine_apply, s};
    int64_t version;
    char mode[16];

    if (db_open(s->path, SQLITE_OPEN_READWRITE, &s->db, err) ||
        db_check(s->db, QUICK, &version, err))
        return err_wrap(err, "%s", s->path);
    /* Refuse a newer file before anything, the journal mode too, is written to it. */
    if (version > migrate_latest() && migrate_run(&engine, (int)version, s->path, err))
        return err_wrap(err, "%s", s->path);
    if (db_pragma(s->db, "PRAGMA journal_mode = WAL", NULL, mode, sizeof(mode), err))
        return err_wrap(err, "%s", s->path);
    if (strcmp(mode, "wal") != 0)
        return err_set(err, ERR_IO,
                       "%s: write-ahead logging is not possible there: use a local disk", s->path);
    if (migrate_run(&engine, (int)version, s->path, err) || load_state(s, err))
        return err_wrap(err, "%s", s->path);
    return 0;
}

static int new_file(struct store *s, struct err *err)
{
    return db_take_lock(s->path, O_RDWR | O_CREAT, &s->lock_fd, err) ||
                   db_make_file(s->path, O_EXCL, err) || prepare_file(s, err)
               ? -1
               : 0;
}

static int old_file(struct store *s, struct err *err)
{
    return db_check_place(s->path, false, err) ||
                   db_take_lock(s->path, O_RDWR | O_CREAT, &s->lock_fd, err) || prepare_file(s, err)
               ? -1
               : 0;
}

static int whole_file(struct store *s, struct err *err)
{
    int64_t version;
    int rc;

    if (db_take_lock(s->path, O_RDONLY, &s->lock_fd, err) || db_check_place(s->path, false, err))
        return -1;
    rc = db_open_still(s->path, &s->db, err);
    if (rc == 0)
        rc = db_check(s->db, THOROUGH, &version, err);
    if (rc == 0 && (version < MIGRATE_OLDEST_READ || version > migrate_latest()))
        rc = err_set(err, ERR_UNSUPPORTED, "it has schema %lld, this weft %d: %s",
                     (long long)version, migrate_latest(),
                     version < migrate_latest() ? "start its server once, which migrates it"
                                                : "use the weft that wrote it");
    if (rc == 0)
        rc = load_state(s, err);
    return rc ? err_wrap(err, "%s", s->path) : 0;
}

static struct store *open_by(int (*prepare)(struct store *s, struct err *err), const char *path,
                             struct err *err)
{
    struct store *s = MEM_NEW(struct store);

    s->lock_fd = -1;
    s->queue_end = &s->queue;
    s->next_id = 1;
    list_init(&s->observers);
    s->replay_seq = INT64_MAX;
    s->path = str_dup(str_from(path));
    if (prepare(s, err)) {
        store_close(s);
        return NULL;
    }
    return s;
}

struct store *store_create(const char *path, struct err *err)
{
    return open_by(new_file, path, err);
}

struct store *store_open(const char *path, struct err *err)
{
    return open_by(old_file, path, err);
}

struct store *store_open_whole(const char *path, struct err *err)
{
    return open_by(whole_file, path, err);
}

void store_close(struct store *s)
{
    if (!s)
        return;
    assert(!s->delivering);
    while (!list_is_empty(&s->observers))
        list_remove(s->observers.next);
    while (s->watches) {
        struct store_watch *w = s->watches;

        s->watches = w->next;
        mem_free(w->prefix);
        mem_free(w);
    }
    disconnect(s->db, s->statements);
    if (s->lock_fd >= 0)
        close(s->lock_fd); /* the file stays: removing it would race with another opener */
    mem_free(s->path);
    mem_free(s);
}

int64_t store_seq(const struct store *s)
{
    return s->seq;
}

int64_t store_compacted(const struct store *s)
{
    return s->compacted;
}

const char *store_epoch(const struct store *s)
{
    return s->epoch;
}
