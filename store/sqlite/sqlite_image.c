/* Databases that are only read: for a check, for a backup, and for what is restored.
 *
 * A backup is one file: the database, and in a table of its own the files that belong to it. Its
 * application id is another one, so that no server takes it for its database where somebody copied
 * it: beside the log of a server that died, SQLite would mix the two.
 */
#include "store/sqlite/sqlite_parts.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "store/sqlite/migrate.h"

struct store_image {
    sqlite3 *db;
    int lock_fd; /* -1: shared, or nobody's */
    bool is_backup;
};

/* ---- opening ---- */

/* "file:PATH?immutable=1": SQLite takes no lock and makes no file. */
static int still_uri(const char *path, char *out, size_t size, struct err *err)
{
    struct buf b;
    int rc = 0;

    buf_init(&b, size - 1);
    buf_adds(&b, "file:");
    for (const char *p = path; *p; p++) {
        if (*p == '?' || *p == '#' || *p == '%')
            buf_printf(&b, "%%%02X", (unsigned char)*p);
        else
            buf_addc(&b, *p);
    }
    buf_adds(&b, "?immutable=1");
    if (b.failed)
        rc = err_set(err, ERR_INVALID, "%s: the path is too long", path);
    else
        (void)snprintf(out, size, "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
    return rc;
}

/* The WAL of a crashed server must be read too. With exclusive in-memory locks, SQLite builds the
 * WAL index in memory instead of a file (https://www.sqlite.org/wal.html, 9). */
int db_open_still(const char *path, sqlite3 **db, struct err *err)
{
    char real[PATH_BYTES], wal[PATH_BYTES + 8], uri[3 * PATH_BYTES];
    struct stat st;
    bool has_log;
    int rc;

    if (db_real_path(path, real, err) || still_uri(real, uri, sizeof(uri), err))
        return -1;
    (void)snprintf(wal, sizeof(wal), "%s-wal", real);
    rc = stat(wal, &st);
    if (rc && errno != ENOENT) /* without its log, the copy would lack the latest changes */
        return err_errno(err, ERR_IO, "%s", wal);
    has_log = rc == 0 && st.st_size > 0;
    db_wipe_freed_memory();
    rc = sqlite3_open_v2(has_log ? real : uri, db,
                         SQLITE_OPEN_READONLY | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_URI,
                         has_log ? "unix-none" : NULL);
    if (rc != SQLITE_OK)
        return db_failed(*db, rc, err);
    sqlite3_db_config(*db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    if (has_log && db_exec(*db, "PRAGMA locking_mode = EXCLUSIVE", err))
        return -1;
    return db_prepare(*db, err);
}

static int check_image(struct store_image *image, struct err *err)
{
    int64_t id, version;

    /* Hold one snapshot from here on, whatever a server commits meanwhile. */
    if (db_exec(image->db, "BEGIN; SELECT count(*) FROM sqlite_schema", err) ||
        db_pragma(image->db, "PRAGMA application_id", &id, NULL, 0, err))
        return -1;
    image->is_backup = id == BACKUP_ID;
    if (db_check(image->db, THOROUGH, &version, err))
        return -1;
    if (version == 0)
        return err_set(err, ERR_INVALID, "it is empty");
    if (version > migrate_latest())
        return err_set(err, ERR_UNSUPPORTED,
                       "it has schema %lld, this weft knows up to %d: use the weft that made it",
                       (long long)version, migrate_latest());
    return 0;
}

static struct store_image *open_image(const char *path, bool shared, bool is_locked,
                                      struct err *err)
{
    struct store_image *image = MEM_NEW(struct store_image);
    int rc;

    image->lock_fd = -1;
    rc = db_check_place(path, !shared, err);
    if (rc == 0 && !shared && !is_locked)
        rc = db_take_lock(path, O_RDONLY, &image->lock_fd, err);
    if (rc == 0)
        rc = shared ? db_open(path, SQLITE_OPEN_READWRITE, &image->db, err)
                    : db_open_still(path, &image->db, err);
    if (rc == 0)
        rc = check_image(image, err);
    if (rc == 0)
        return image;
    (void)err_wrap(err, "%s", path);
    store_image_close(image);
    return NULL;
}

struct store_image *store_image_open(const char *path, bool shared, struct err *err)
{
    return open_image(path, shared, false, err);
}

struct store_image *store_image_open_locked(const char *path, struct err *err)
{
    return open_image(path, false, true, err);
}

void store_image_close(struct store_image *image)
{
    if (!image)
        return;
    sqlite3_close(image->db);
    if (image->lock_fd >= 0)
        close(image->lock_fd);
    mem_free(image);
}

/* ---- backups ---- */

struct luggage {
    const struct store_file *files;
    size_t count;
};

static int put_file(sqlite3 *db, const struct store_file *f, struct err *err)
{
    sqlite3_stmt *st = NULL;
    int rc = sqlite3_prepare_v2(db, "INSERT INTO backup_file VALUES (?1, ?2)", -1, &st, NULL);

    if (rc == SQLITE_OK) {
        db_bind_value(st, 1, f->name);
        sqlite3_bind_blob64(st, 2, f->data.n ? f->data.p : "", f->data.n, SQLITE_STATIC);
        rc = sqlite3_step(st);
    }
    rc = rc == SQLITE_DONE ? 0 : db_failed(db, rc, err);
    sqlite3_finalize(st);
    return rc;
}

static int finish_backup(sqlite3 *copy, void *arg, struct err *err)
{
    const struct luggage *l = arg;
    char mark[64];
    int64_t version;

    (void)snprintf(mark, sizeof(mark), "PRAGMA application_id = %d", BACKUP_ID);
    if (db_exec(copy, "CREATE TABLE backup_file (name TEXT PRIMARY KEY, data BLOB NOT NULL) STRICT",
                err))
        return -1;
    for (size_t i = 0; i < l->count; i++) {
        if (put_file(copy, &l->files[i], err))
            return -1;
    }
    return db_exec(copy, mark, err) || db_check(copy, THOROUGH, &version, err) ? -1 : 0;
}

int store_image_backup(struct store_image *image, const struct store_file *files, size_t count,
                       const char *path, struct err *err)
{
    struct luggage l = {files, count};

    return db_copy(image->db, path, finish_backup, &l, err);
}

int store_image_files(struct store_image *image, struct arena *a, struct store_file **files,
                      size_t *count, struct err *err)
{
    sqlite3_stmt *st = NULL;
    int64_t room = 0;
    size_t n = 0;
    int rc;

    *count = 0;
    *files = NULL;
    if (!image->is_backup)
        return 0;
    if (db_pragma(image->db, "SELECT count(*) FROM backup_file", &room, NULL, 0, err))
        return -1;
    *files = ARENA_ARRAY(a, (size_t)room, struct store_file);
    rc = sqlite3_prepare_v2(image->db, "SELECT name, data FROM backup_file ORDER BY name", -1, &st,
                            NULL);
    while (rc == SQLITE_OK && n < (size_t)room && (rc = sqlite3_step(st)) == SQLITE_ROW) {
        (*files)[n].name = arena_str(a, db_column(st, 0));
        (*files)[n++].data = arena_str(a, db_column(st, 1));
        rc = SQLITE_OK;
    }
    rc = rc == SQLITE_OK || rc == SQLITE_DONE ? 0 : db_failed(image->db, rc, err);
    sqlite3_finalize(st);
    *count = rc == 0 ? n : 0;
    return rc;
}

/* The files held keys: no trace of them may stay in free pages. */
static int finish_database(sqlite3 *copy, void *arg, struct err *err)
{
    char mark[64];

    (void)arg; /* db_finish_fn */
    (void)snprintf(mark, sizeof(mark), "PRAGMA application_id = %d", DATABASE_ID);
    return db_exec(copy, "PRAGMA secure_delete = ON; DROP TABLE IF EXISTS backup_file", err) ||
                   db_exec(copy, mark, err) || db_forget_source(copy, err) ||
                   db_new_epoch(copy, err)
               ? -1
               : 0;
}

static bool read_meta(struct store_image *image, const char *name, struct arena *a, struct str *out)
{
    sqlite3_stmt *st = NULL;
    bool is_found = sqlite3_prepare_v2(image->db, "SELECT value FROM meta WHERE name = ?1", -1, &st,
                                       NULL) == SQLITE_OK &&
                    sqlite3_bind_text(st, 1, name, -1, SQLITE_STATIC) == SQLITE_OK &&
                    sqlite3_step(st) == SQLITE_ROW;

    if (is_found)
        *out = arena_str(a, db_column(st, 0));
    sqlite3_finalize(st);
    return is_found;
}

bool replica_image_source(struct store_image *image, struct arena *a, struct str *source)
{
    return read_meta(image, "source", a, source);
}

struct str store_image_epoch(struct store_image *image, struct arena *a)
{
    struct str epoch;

    return read_meta(image, "epoch", a, &epoch) ? epoch : STR_NONE;
}

struct str store_image_get(struct store_image *image, struct str key, struct arena *a)
{
    struct str value = STR_NONE;
    sqlite3_stmt *st = NULL;

    if (sqlite3_prepare_v2(image->db, "SELECT value FROM kv WHERE key = ?1", -1, &st, NULL) ==
        SQLITE_OK) {
        db_bind_key(st, 1, key);
        if (sqlite3_step(st) == SQLITE_ROW)
            value = arena_str(a, db_column(st, 0));
    }
    sqlite3_finalize(st);
    return value;
}

int store_restore(struct store_image *from, const char *path, struct err *err)
{
    char wal[PATH_BYTES];
    int n = snprintf(wal, sizeof(wal), "%s-wal", path);
    struct stat st;

    if (n < 0 || (size_t)n >= sizeof(wal))
        return err_set(err, ERR_INVALID, "%s: the path is too long", path);
    if (stat(wal, &st) == 0)
        return err_set(err, ERR_CONFLICT,
                       "%s belongs to a database that is not there: move it away first", wal);
    return db_copy(from->db, path, finish_database, NULL, err);
}
