#include "cmd/agent/disk/unsaved.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "pki/key.h"

/* An export has a line "VERSION MODE SIZE NAME" for each file, followed by its text. */
struct copy {
    uint64_t version; /* of the file that it replaces */
    mode_t mode;
    size_t size;
    char text[];
};

/* Return a number that changes when the file is replaced; 0 if it is absent. */
static uint64_t disk_version(const char *path)
{
    struct stat st;

    if (stat(path, &st))
        return 0;
    return (uint64_t)st.st_mtim.tv_sec * 1000000000u + (uint64_t)st.st_mtim.tv_nsec + st.st_ino;
}

static struct str name_of(const struct unsaved *u, const char *path)
{
    assert(str_starts(str_from(path), str_from(u->folder)));
    return str_from(path + strlen(u->folder) + 1);
}

static const char *path_of(const struct unsaved *u, struct str name, char out[PATH_MAX])
{
    (void)snprintf(out, PATH_MAX, "%s/%.*s", u->folder, STR_ARG(name));
    return out;
}

static void free_copy(struct copy *c)
{
    if (c)
        key_wipe(c->text, c->size);
    mem_free(c);
}

static void put(struct unsaved *u, struct str name, uint64_t version, mode_t mode, struct str text)
{
    struct copy *c = mem_alloc(sizeof(*c) + text.n);

    *c = (struct copy){.version = version, .mode = mode, .size = text.n};
    if (text.n > 0)
        memcpy(c->text, text.p, text.n);
    free_copy(map_put(&u->files, name, c));
}

static const struct copy *find(const struct unsaved *u, const char *path)
{
    const struct copy *c = map_get(&u->files, name_of(u, path));

    return c && c->version == disk_version(path) ? c : NULL;
}

void unsaved_init(struct unsaved *u, const char *folder)
{
    u->folder = folder;
    map_init(&u->files);
}

void unsaved_done(struct unsaved *u)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&u->files, &i));)
        free_copy(e->value);
    map_done(&u->files);
}

void unsaved_keep(struct unsaved *u, const char *path, struct str text, mode_t mode)
{
    put(u, name_of(u, path), disk_version(path), mode, text);
}

void unsaved_forget(struct unsaved *u, const char *path)
{
    free_copy(map_del(&u->files, name_of(u, path)));
}

bool unsaved_has(const struct unsaved *u, const char *path)
{
    return find(u, path) != NULL;
}

int unsaved_write(struct unsaved *u, const char *path, struct str text, mode_t mode,
                  struct err *err)
{
    if (file_write(path, text, mode, err)) {
        unsaved_keep(u, path, text, mode);
        return -1;
    }
    unsaved_forget(u, path);
    return 0;
}

int unsaved_read(const struct unsaved *u, const char *path, struct buf *out, struct err *err)
{
    const struct copy *c = find(u, path);

    if (!c)
        return file_read(path, out, err);
    buf_add(out, (struct str){c->text, c->size});
    return out->failed ? err_set(err, ERR_LIMIT, "%s is too large", path) : 0;
}

bool unsaved_is_absent(const struct unsaved *u, const char *path)
{
    return !find(u, path) && file_is_absent(path);
}

void unsaved_flush(struct unsaved *u)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&u->files, &i));) {
        char path[PATH_MAX];
        const struct copy *c;
        struct err ignored; /* the first failure was reported */

        c = find(u, path_of(u, e->key, path));
        if (!c || file_write(path, (struct str){c->text, c->size}, c->mode, &ignored) == 0)
            unsaved_forget(u, path);
    }
}

void unsaved_keep_lost(struct unsaved *u, const struct unsaved *saved)
{
    const struct map_entry *e;
    char path[PATH_MAX];

    for (size_t i = 0; (e = map_each(&saved->files, &i));) {
        const struct copy *c = e->value;

        if (!find(saved, path_of(saved, e->key, path)))
            unsaved_keep(u, path, (struct str){c->text, c->size}, c->mode);
    }
}

void unsaved_renew(struct unsaved *saved)
{
    const struct map_entry *e;
    char path[PATH_MAX];

    for (size_t i = 0; (e = map_each(&saved->files, &i));) {
        struct copy *c = e->value;

        c->version = disk_version(path_of(saved, e->key, path));
    }
}

/* ---- between agents ---- */

static bool write_copies(const struct unsaved *u, int fd)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&u->files, &i));) {
        const struct copy *c = e->value;

        if (dprintf(fd, "%llu %u %zu %.*s\n", (unsigned long long)c->version, c->mode, c->size,
                    STR_ARG(e->key)) < 0 ||
            write(fd, c->text, c->size) != (ssize_t)c->size)
            return false;
    }
    return true;
}

int unsaved_export(const struct unsaved *u, int *fd, struct err *err)
{
    *fd = -1;
    if (u->files.count == 0)
        return 0;
    *fd = memfd_create("weft-unsaved", MFD_CLOEXEC);
    if (*fd >= 0 && write_copies(u, *fd))
        return 0;
    (void)err_errno(err, ERR_IO, "the state that is not on the disk cannot be passed on");
    if (*fd >= 0)
        (void)close(*fd);
    *fd = -1;
    return -1;
}

static bool take_number(struct str *text, uint64_t max, uint64_t *out)
{
    struct str word;

    return str_cut(text, ' ', &word) && str_uint(word, 0, max, out);
}

static bool read_copies(struct unsaved *u, struct str text)
{
    while (text.n > 0) {
        uint64_t version, mode, size;
        struct str line;
        size_t at;

        if (!str_cut(&text, '\n', &line) || !take_number(&line, UINT64_MAX, &version) ||
            !take_number(&line, 0777, &mode) || !take_number(&line, text.n, &size) || line.n == 0 ||
            line.n > NAME_MAX || str_has(line, '\0') || str_find(line, STR(".."), &at))
            return false;
        put(u, line, version, (mode_t)mode, str_sub(text, 0, size));
        text = str_sub(text, size, text.n);
    }
    return true;
}

int unsaved_import(struct unsaved *u, int fd, struct err *err)
{
    void *text = MAP_FAILED;
    struct stat st;
    bool is_whole;

    unsaved_done(u);
    map_init(&u->files);
    if (fd < 0)
        return 0;
    if (fstat(fd, &st) == 0)
        text = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (text == MAP_FAILED)
        return err_errno(err, ERR_IO, "the other agent's state cannot be read");
    is_whole = read_copies(u, (struct str){text, (size_t)st.st_size});
    (void)munmap(text, (size_t)st.st_size);
    return is_whole ? 0 : err_set(err, ERR_INVALID, "the other agent's state is damaged");
}
