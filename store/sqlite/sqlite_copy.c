/* Copies of whole databases, and the limit of size. */
#include "store/sqlite/sqlite_parts.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "mesh/os/file.h"

static int copy_pages(sqlite3 *from, sqlite3 *to, struct err *err)
{
    sqlite3_backup *b = sqlite3_backup_init(to, "main", from, "main");
    int rc;

    if (!b)
        return db_failed(to, sqlite3_errcode(to), err);
    sqlite3_backup_step(b, -1);
    rc = sqlite3_backup_finish(b);
    if (rc != SQLITE_OK)
        return db_failed(to, rc, err);
    /* One file, without a -wal beside it that somebody could forget to carry along. */
    return db_exec(to, "PRAGMA journal_mode = DELETE", err);
}

static int sync_folder(const char *path, struct err *err)
{
    const char *slash = strrchr(path, '/');
    char dir[PATH_BYTES];
    int fd, rc;

    snprintf(dir, sizeof(dir), "%.*s", slash ? (int)(slash - path + 1) : 1, slash ? path : ".");
    fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return err_errno(err, ERR_IO, "%s", dir);
    rc = fsync(fd);
    if (rc)
        err_errno(err, ERR_IO, "%s", dir);
    close(fd);
    return rc;
}

static void remove_partial(const char *part)
{
    static const char *const suffixes[] = {"", "-wal", "-shm", "-journal"};
    char path[PATH_BYTES + sizeof("-journal")];

    for (size_t i = 0; i < COUNT(suffixes); i++) {
        (void)snprintf(path, sizeof(path), "%s%s", part, suffixes[i]);
        (void)unlink(path); /* most do not exist */
    }
}

/* By way of path.partial, so that a half copy never has the name. */
int db_copy(sqlite3 *from, const char *path, db_finish_fn *finish, void *arg, struct err *err)
{
    char part[PATH_BYTES];
    sqlite3 *to = NULL;
    int n = snprintf(part, sizeof(part), "%s.partial", path);
    int rc;

    if (n < 0 || (size_t)n >= sizeof(part))
        return err_set(err, ERR_INVALID, "%s: the path is too long", path);
    if (file_exists(path))
        return err_set(err, ERR_CONFLICT, "%s exists already: name another file", path);
    remove_partial(part); /* of a copy that was cut short */
    if (db_make_file(part, O_EXCL, err))
        return -1;
    rc = db_open(part, SQLITE_OPEN_READWRITE, &to, err);
    if (rc == 0)
        rc = copy_pages(from, to, err);
    if (rc == 0 && finish)
        rc = finish(to, arg, err);
    sqlite3_close(to);
    if (rc == 0 && rename(part, path))
        rc = err_errno(err, ERR_IO, "%s", path);
    if (rc) {
        remove_partial(part);
        return err->code == ERR_FULL
                   ? err_set(err, ERR_FULL, "no room on the disk of %s: free some space, or name another place", path)
                   : -1;
    }
    return sync_folder(path, err);
}

int store_backup(struct store *s, const char *path, struct err *err)
{
    return db_copy(s->db, path, NULL, NULL, err);
}

int store_limit_bytes(struct store *s, int64_t bytes, struct err *err)
{
    char text[64];
    int64_t page, pages;

    if (db_pragma(s->db, "PRAGMA page_size", &page, NULL, 0, err))
        return -1;
    snprintf(text, sizeof(text), "PRAGMA max_page_count = %lld",
             bytes ? (long long)(bytes / page) : 1073741823LL);
    return db_pragma(s->db, text, &pages, NULL, 0, err);
}
