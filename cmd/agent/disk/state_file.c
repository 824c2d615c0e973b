#include "cmd/agent/disk/state_file.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/key.h"

#define REMEDY "; check the free space and the permissions of %s"

struct failure {
    char text[2 * ERR_TEXT_MAX];
    char kept[PATH_MAX]; /* the path whose text waits in memory, or empty */
    bool is_problem;
};

struct state_dir {
    char *path;
    struct map failures; /* file name -> struct failure *, owned */
    struct unsaved unsaved;
    struct unsaved restored; /* what the disk should have of the files with is_restored */
};

/* ---- the folder ---- */

bool state_dir_is_outdated(const struct state_dir *d)
{
    struct stat st;

    return stat(d->path, &st) == 0 && (st.st_mode & S_ISVTX);
}

/* A disk that refuses this takes no change at all, and the failed save has been reported. */
static void set_outdated(const struct state_dir *d, bool is_outdated)
{
    struct stat st;
    int fd;

    if (state_dir_is_outdated(d) == is_outdated)
        return;
    fd = open(d->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return;
    if (fstat(fd, &st) == 0 &&
        fchmod(fd, (st.st_mode & ACCESSPERMS) | (is_outdated ? S_ISVTX : 0)) == 0)
        (void)fsync(fd);
    (void)close(fd);
}

void state_dir_set_outdated(struct state_dir *d)
{
    set_outdated(d, true);
}

struct state_dir *state_dir_new(const char *path)
{
    struct state_dir *d = MEM_NEW(struct state_dir);

    d->path = str_dup(str_from(path));
    map_init(&d->failures);
    unsaved_init(&d->unsaved, d->path);
    unsaved_init(&d->restored, d->path);
    return d;
}

void state_dir_free(struct state_dir *d)
{
    const struct map_entry *e;

    if (!d)
        return;
    for (size_t i = 0; (e = map_each(&d->failures, &i));)
        mem_free(e->value);
    map_done(&d->failures);
    unsaved_done(&d->unsaved);
    unsaved_done(&d->restored);
    mem_free(d->path);
    mem_free(d);
}

struct unsaved *state_dir_unsaved(struct state_dir *d)
{
    return &d->unsaved;
}

void state_dir_problems(const struct state_dir *d, struct problems *p)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&d->failures, &i));) {
        const struct failure *x = e->value;

        problems_add(p, x->is_problem ? PROBLEM_STATE_NOT_SAVED : PROBLEM_NOTE, "%s" REMEDY,
                     x->text, d->path);
    }
    /* The agent before this one has failed, or a file cannot be restored. */
    if (d->failures.count == 0 && d->unsaved.files.count > 0)
        problems_add(p, PROBLEM_STATE_NOT_SAVED,
                     "a part of the agent's state is only in memory, and a reboot would lose "
                     "it" REMEDY,
                     d->path);
}

void state_dir_flush(struct state_dir *d)
{
    const struct map_entry *e;

    unsaved_keep_lost(&d->unsaved, &d->restored);
    if (d->unsaved.files.count > 0) {
        unsaved_flush(&d->unsaved);
        unsaved_renew(&d->restored);
    }
    for (size_t i = 0; (e = map_each(&d->failures, &i));) {
        const struct failure *x = e->value;

        if (*x->kept && !unsaved_has(&d->unsaved, x->kept))
            mem_free(map_del(&d->failures, e->key));
    }
    if (d->unsaved.files.count == 0)
        set_outdated(d, false);
}

/* ---- files ---- */

const char *state_file_path(const struct state_dir *d, const char *name, char out[PATH_MAX])
{
    (void)snprintf(out, PATH_MAX, "%s/%s", d->path, name);
    return out;
}

static struct str failure_key(const struct state_file *f)
{
    return str_from(f->group ? f->group : f->name);
}

static void clear_failure(struct state_dir *d, const struct state_file *f)
{
    mem_free(map_del(&d->failures, failure_key(f)));
}

static struct failure *report_failure(struct state_dir *d, const struct state_file *f,
                                      const char *consequence, const struct err *err)
{
    const struct failure *last = map_get(&d->failures, failure_key(f));
    struct failure *x = MEM_NEW(struct failure);

    (void)snprintf(x->text, sizeof(x->text), "%s: %s", consequence, err->text);
    if (!last || strcmp(last->text, x->text) != 0) {
        if (f->is_critical)
            log_error("%s", x->text);
        else
            log_warn("%s", x->text);
    }
    mem_free(map_put(&d->failures, failure_key(f), x));
    return x;
}

static int read_json(const char *path, bool is_array, struct state_json *j, struct err *err)
{
    struct node *root;

    if (json_read(buf_str(&j->text), &j->arena, &root, err) ||
        root->kind != (is_array ? NODE_LIST : NODE_MAP))
        return err_set(err, ERR_INVALID, "%s is damaged", path);
    j->root = root;
    return 0;
}

const struct node *state_file_load(struct state_dir *d, const struct state_file *f,
                                   struct state_json *out)
{
    char path[PATH_MAX];
    struct err err;
    int rc;

    *out = (struct state_json){0};
    buf_init(&out->text, f->max_bytes);
    arena_init(&out->arena);
    state_file_path(d, f->name, path);
    if (f->ignores_memory ? file_is_absent(path) : unsaved_is_absent(&d->unsaved, path))
        return NULL;
    rc = f->ignores_memory ? file_read(path, &out->text, &err)
                           : unsaved_read(&d->unsaved, path, &out->text, &err);
    if (rc || read_json(path, f->is_array, out, &err))
        (void)report_failure(d, f, f->if_unusable, &err);
    return out->root;
}

void state_json_done(struct state_json *j)
{
    if (j->text.p)
        key_wipe(j->text.p, j->text.n);
    buf_done(&j->text);
    arena_done(&j->arena);
}

static int write_text(const char *path, const struct state_file *f, const struct buf *text,
                      struct err *err)
{
    char folder[PATH_MAX];

    if (text->failed || text->n > f->max_bytes)
        return err_set(err, ERR_LIMIT, "%s would be larger than %zu bytes", path, f->max_bytes);
    if (f->makes_folder) {
        const char *slash = strrchr(path, '/');

        str_fit(folder, sizeof(folder), (struct str){path, slash ? (size_t)(slash - path) : 0});
        if (file_mkdirs(folder, 0700, err))
            return -1;
    }
    return file_write(path, buf_str(text), 0600, err);
}

static void note_saved(struct state_dir *d, const struct state_file *f, const char *path,
                       const struct buf *text)
{
    unsaved_forget(&d->unsaved, path);
    clear_failure(d, f);
    if (f->is_restored)
        unsaved_keep(&d->restored, path, buf_str(text), 0600);
}

int state_file_save(struct state_dir *d, const struct state_file *f, const struct buf *text,
                    struct err *err)
{
    struct failure *failure;
    char path[PATH_MAX];
    struct err own;

    if (write_text(state_file_path(d, f->name, path), f, text, err ? err : &own) == 0) {
        note_saved(d, f, path, text);
        return 0;
    }
    failure = report_failure(d, f, f->if_unsaved, err ? err : &own);
    failure->is_problem = f->is_critical;
    if (err || text->failed || text->n > f->max_bytes)
        return -1;
    state_file_keep(d, f->name, text);
    str_fit(failure->kept, sizeof(failure->kept), str_from(path));
    if (f->is_restored)
        unsaved_keep(&d->restored, path, buf_str(text), 0600);
    if (f->guards)
        set_outdated(d, true);
    return -1;
}

void state_file_keep(struct state_dir *d, const char *name, const struct buf *text)
{
    char path[PATH_MAX];

    if (!text->failed)
        unsaved_keep(&d->unsaved, state_file_path(d, name, path), buf_str(text), 0600);
}

void state_file_remove(struct state_dir *d, const char *name)
{
    char path[PATH_MAX];

    unsaved_forget(&d->unsaved, state_file_path(d, name, path));
    (void)unlink(path);
}

static bool has_end(int fd, size_t size, struct str end)
{
    char found[16];
    struct stat st;

    return end.n <= MIN(size, sizeof(found)) && fstat(fd, &st) == 0 && st.st_size == (off_t)size &&
           pread(fd, found, end.n, (off_t)(size - end.n)) == (ssize_t)end.n &&
           str_eq((struct str){found, end.n}, end);
}

static bool write_at(int fd, size_t at, struct str text)
{
    return pwrite(fd, text.p, text.n, (off_t)at) == (ssize_t)text.n;
}

bool state_file_extend(const struct state_dir *d, const struct state_file *f, size_t size,
                       struct str end, struct str text)
{
    char path[PATH_MAX];
    int fd = open(state_file_path(d, f->name, path), O_RDWR | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    bool is_done = false;

    if (fd < 0)
        return false;
    if (size + text.n <= f->max_bytes && !unsaved_has(&d->unsaved, path) &&
        has_end(fd, size, end)) {
        is_done = write_at(fd, size - end.n, text) && fdatasync(fd) == 0;
        if (!is_done && ftruncate(fd, (off_t)size) == 0)
            (void)write_at(fd, size - end.n, end); /* if not, it is as after a crash */
    }
    close(fd);
    return is_done;
}

int state_file_update(struct state_dir *d, const struct state_file *f, const struct buf *text,
                      struct err *err)
{
    char path[PATH_MAX];
    struct err ignored;
    struct buf saved;
    bool is_same;

    buf_init(&saved, f->max_bytes);
    is_same = !text->failed &&
              file_read(state_file_path(d, f->name, path), &saved, &ignored) == 0 &&
              str_eq(buf_str(&saved), buf_str(text));
    buf_done(&saved);
    if (!is_same)
        return state_file_save(d, f, text, err);
    note_saved(d, f, path, text);
    return 0;
}
