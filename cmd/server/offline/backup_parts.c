#include "cmd/server/offline/backup_parts.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/server/storage/storage.h"
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "pki/key.h"
#include "store/records/revision.h"
#include "store/records/row.h"

#define FILE_BYTES  (1u << 20)
#define CHUNK_BYTES (64u << 10)

struct str backup_time_name(struct arena *a)
{
    struct buf b;
    struct str s;
    size_t n = 0;
    char *p;

    buf_init(&b, 64);
    time_format(&b, clock_wall_ms(), false);
    s = arena_str(a, buf_str(&b));
    buf_done(&b);
    p = arena_alloc(a, s.n + 1);
    for (size_t i = 0; i < s.n; i++) { /* A time for use in file names, without colons. */
        if (s.p[i] != ':' && s.p[i] != '-')
            p[n++] = s.p[i];
    }
    p[n] = 0;
    return (struct str){p, n};
}

const struct store_file *backup_find_file(const struct backup_files *f, const char *name)
{
    for (size_t i = 0; i < f->count; i++) {
        if (str_eq(f->list[i].name, str_from(name)))
            return &f->list[i];
    }
    return NULL;
}

int64_t backup_revision(struct store_image *image, struct arena *a)
{
    struct err absent; /* before the first revision */
    struct node *head;

    if (row_parse(store_image_get(image, STR(REVISION_HEAD_KEY), a), "the head", a, &head, &absent))
        return 0;
    return row_number(head, "revision");
}

int backup_add_file(struct backup_files *f, const char *path, struct str name, struct arena *a,
                    struct err *err)
{
    struct secret b;
    int rc;

    if (f->count == COUNT(f->list))
        return err_set(err, ERR_LIMIT, "%s: more than %u files", path, FILES_MAX);
    secret_init(&b, FILE_BYTES);
    rc = file_read_input(path, &b.buf, err);
    if (rc == 0)
        f->list[f->count++] = (struct store_file){name, arena_str(a, secret_str(&b))};
    secret_done(&b);
    return rc;
}

/* All files of the authority: operators keep their own there, too. */
static int add_authority(struct backup_files *f, const char *dir, struct arena *a, struct err *err)
{
    static const char *const any[] = {"", NULL};
    char **names = NULL;
    size_t count = 0;
    int rc = file_is_absent(dir) ? 0 : file_list(dir, any, &names, &count, err);

    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = backup_add_file(f, server_path(a, dir, names[i]),
                             arena_printf(a, CA_PREFIX "%s", names[i]), a, err);
    file_list_free(names, count);
    return rc;
}

static bool are_same(const struct backup_files *a, const struct backup_files *b)
{
    bool are = a->count == b->count;

    for (size_t i = 0; are && i < a->count; i++)
        are = str_eq(a->list[i].name, b->list[i].name) && str_eq(a->list[i].data, b->list[i].data);
    return are;
}

/* A rotation may change the files meanwhile: they must be the same before and after the database
 * was opened, or the key of a root could be missing. */
static struct store_image *open_with_authority(const char *dir, bool shared, struct backup_files *f,
                                               struct arena *a, struct err *err)
{
    const char *ca_dir = server_path(a, dir, SERVER_CA);
    const size_t others = f->count;

    for (unsigned tries = 0; tries < 5; tries++) {
        struct store_image *image;
        struct backup_files after;
        bool is_read;

        f->count = others;
        after = *f;
        is_read = add_authority(f, ca_dir, a, err) == 0;
        image = store_image_open(server_path(a, dir, SERVER_DATABASE), shared, err);
        if (!image)
            return NULL;
        is_read = is_read && add_authority(&after, ca_dir, a, err) == 0;
        if (is_read && are_same(f, &after))
            return image;
        store_image_close(image);
        if (is_read)
            (void)err_set(err, ERR_CONFLICT,
                          "the certificate authority changes all the time: try again");
    }
    return NULL;
}

/* Switch to the owner of the folder. */
static int owner_of(const char *dir, struct owner *o, struct err *err)
{
    struct stat st;

    if (stat(dir, &st))
        return err_errno(err, errno == ENOENT ? ERR_MISSING : ERR_IO, "%s", dir);
    *o = (struct owner){geteuid() == 0 && st.st_uid != 0, st.st_uid, st.st_gid};
    return 0;
}

struct store_image *backup_read_state(const char *dir, bool shared, struct backup_files *f,
                                      struct arena *a, struct err *err)
{
    const char *key = server_path(a, dir, STORAGE_KEY_FILE);
    struct store_image *image = NULL;
    struct owner owner;
    struct err ignored;

    if (owner_of(dir, &owner, err) || owner_become(&owner, err))
        return NULL;
    if (file_is_absent(key) || backup_add_file(f, key, STR(STORAGE_KEY_FILE), a, err) == 0)
        image = open_with_authority(dir, shared, f, a, err);
    if (owner_return(&owner, image ? err : &ignored)) {
        store_image_close(image);
        return NULL;
    }
    return image;
}

/* ---- pipes ---- */

const char *backup_scratch_open(struct arena *a, struct err *err)
{
    const char *parent = getenv("TMPDIR");
    char *folder =
        str_dup(arena_printf(a, "%s/weft-backup-XXXXXX", parent && *parent ? parent : "/tmp"));
    const char *path = mkdtemp(folder) ? arena_printf(a, "%s/backup", folder).p : NULL;

    if (!path)
        (void)err_errno(err, ERR_IO, "cannot create %s", folder);
    mem_free(folder);
    return path;
}

void backup_scratch_close(const char *path)
{
    char *folder;

    if (!path)
        return;
    folder = str_dup((struct str){path, (size_t)(strrchr(path, '/') - path)});
    (void)unlink(path); /* it may never have been made */
    (void)rmdir(folder);
    mem_free(folder);
}

int backup_copy(int from, int to, struct err *err)
{
    char *chunk = mem_zalloc(CHUNK_BYTES);
    ssize_t n, written = 0;

    while (written >= 0 && (n = read(from, chunk, CHUNK_BYTES)) > 0) {
        for (ssize_t at = 0; written >= 0 && at < n; at += written)
            written = write(to, chunk + at, (size_t)(n - at));
    }
    if (written < 0 || n < 0)
        (void)err_errno(err, ERR_IO, "cannot %s the backup", written < 0 ? "write" : "read");
    mem_free(chunk);
    return written < 0 || n < 0 ? -1 : 0;
}
