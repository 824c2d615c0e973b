#include "mesh/os/file.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "mesh/os/offload.h"
#include "mesh/os/owner.h"

static enum err_code code_of(int number)
{
    switch (number) {
    case ENOENT:
    case ENOTDIR:
        return ERR_MISSING;
    case EACCES:
    case EPERM:
    case EROFS:
        return ERR_DENIED;
    case ENOSPC:
    case EDQUOT:
        return ERR_FULL;
    default:
        return ERR_IO;
    }
}

static int fail(struct err *err, const char *verb, const char *path)
{
    return err_errno(err, code_of(errno), "%s %s", verb, path);
}

static int read_all(int fd, const char *path, struct buf *out, struct err *err)
{
    size_t chunk_bytes = 8u << 10; /* it is wiped, and most files are small */
    char *chunk = mem_alloc(chunk_bytes);
    int result = 0;

    for (;;) {
        ssize_t n = read(fd, chunk, chunk_bytes);

        if (n == 0)
            break;
        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0) {
            result = fail(err, "cannot read", path);
            break;
        }
        buf_add(out, (struct str){chunk, (size_t)n});
        if (out->failed) {
            result = err_set(err, ERR_LIMIT, "%s is larger than %zu bytes", path, out->max);
            break;
        }
    }
    mem_free(chunk);
    return result;
}

/* Takes the descriptor. */
static int read_opened(int fd, const char *path, struct buf *out, struct err *err)
{
    struct stat st;
    int result;

    if (fd < 0)
        return fail(err, "cannot open", path);
    if (fstat(fd, &st) == 0 && S_ISFIFO(st.st_mode))
        result = err_set(err, ERR_INVALID, "%s is a pipe; it must be a regular file", path);
    else
        result = read_all(fd, path, out, err);
    close(fd);
    return result;
}

int file_read(const char *path, struct buf *out, struct err *err)
{
    return read_opened(open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY), path, out, err);
}

int file_read_within(const char *path, struct buf *out, struct err *err)
{
    int fd = file_open_within(path, O_RDONLY, 0, err);

    return fd < 0 && errno == ETIMEDOUT ? -1 : read_opened(fd, path, out, err);
}

int file_read_input(const char *path, struct buf *out, struct err *err)
{
    int fd, result;

    if (strcmp(path, "-") == 0)
        return read_all(STDIN_FILENO, "standard input", out, err);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return fail(err, "cannot open", path);
    result = read_all(fd, path, out, err);
    close(fd);
    return result;
}

/* The folder of a path, from malloc. */
static char *folder_of(const char *path)
{
    const char *slash = strrchr(path, '/');

    if (!slash)
        return str_dup(STR("."));
    return str_dup((struct str){path, slash == path ? 1 : (size_t)(slash - path)});
}

struct opening {
    char *path;
    file_open_fn *open;
    int flags, fd, error;
    mode_t mode;
    struct err err;
};

static void run_opening(void *data)
{
    struct opening *o = data;

    o->fd = o->open(o->path, o->flags, o->mode, &o->err);
    o->error = errno;
}

static void opening_free(void *data)
{
    struct opening *o = data;

    if (o->fd >= 0)
        close(o->fd);
    mem_free(o->path);
    mem_free(o);
}

/* Abstract sockets, and the folders that Linux keeps in memory. */
static bool is_in_memory(struct str path)
{
    return str_starts(path, STR("@")) || str_starts(path, STR("/run/")) ||
           str_starts(path, STR("/var/run/")) || str_starts(path, STR("/dev/"));
}

int file_call_within(file_open_fn *fn, const char *path, int flags, mode_t mode, struct err *err)
{
    struct offload_job job = {.work = run_opening, .release = opening_free};
    struct opening *o;
    char *folder;
    int fd, error, rc;

    if (is_in_memory(str_from(path)))
        return fn(path, flags, mode, err);
    job.data = o = MEM_NEW(struct opening);
    *o = (struct opening){str_dup(str_from(path)), fn, flags, .fd = -1, .mode = mode};
    folder = folder_of(path);
    job.subject = str_from(folder);
    rc = offload_call(&job, FILE_OPEN_MS, err);
    mem_free(folder);
    if (rc) {
        (void)err_wrap(err, "%s", path); /* always -1 */
        errno = ETIMEDOUT;
        return -1;
    }
    fd = o->fd;
    error = o->error;
    if (fd < 0)
        *err = o->err;
    o->fd = -1;
    opening_free(o);
    errno = error;
    return fd;
}

static int open_file(const char *path, int flags, mode_t mode, struct err *err)
{
    int fd = open(path, flags | O_CLOEXEC | O_NONBLOCK | O_NOCTTY, mode), error = errno;

    if (fd < 0)
        (void)err_errno(err, ERR_IO, "%s", path); /* always -1 */
    errno = error;
    return fd;
}

int file_open_within(const char *path, int flags, mode_t mode, struct err *err)
{
    return file_call_within(open_file, path, flags, mode, err);
}

static bool write_all(int fd, struct str s)
{
    while (s.n) {
        ssize_t n = write(fd, s.p, s.n);

        if (n < 0 && errno != EINTR)
            return false;
        if (n > 0)
            s = str_sub(s, (size_t)n, s.n);
    }
    return true;
}

/* A rename lives in the folder, which has to reach the disk too. */
static int sync_folder(const char *path, struct err *err)
{
    char *folder = folder_of(path);
    int fd = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int result = 0;

    if (fd < 0 || fsync(fd) != 0)
        result = fail(err, "cannot sync the folder of", path);
    if (fd >= 0)
        close(fd);
    mem_free(folder);
    return result;
}

/* Fill the temporary file. Its descriptor is closed either way: a network file system may
 * report the lost write only there. */
static bool fill(int fd, struct str contents, mode_t mode)
{
    bool good = fchmod(fd, mode) == 0 && write_all(fd, contents) && fsync(fd) == 0;
    int why = errno;

    if (close(fd) != 0 && good)
        return false;
    errno = why;
    return good;
}

int file_write(const char *path, struct str contents, mode_t mode, struct err *err)
{
    struct buf name;
    char *temporary;
    int fd, result = 0;

    buf_init(&name, 4096);
    buf_printf(&name, "%s.tmp-XXXXXX", path);
    temporary = buf_steal(&name);
    if (!temporary)
        return err_set(err, ERR_INVALID, "the path %.64s... is too long", path);
    fd = mkostemp(temporary, O_CLOEXEC); /* made as 0600 */
    if (fd >= 0)
        owner_hand_over(temporary, fd);
    if (fd < 0) {
        result = fail(err, "cannot write", path);
    } else if (!fill(fd, contents, mode) || rename(temporary, path) != 0) {
        result = fail(err, "cannot write", path);
        unlink(temporary);
    } else {
        result = sync_folder(path, err);
    }
    mem_free(temporary);
    return result;
}

static bool is_folder(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && S_ISDIR(st.st_mode);
}

/* A folder that exists is fine, also where we could not have made it. */
static int make_folder(const char *path, mode_t mode, struct err *err)
{
    if (is_folder(path) || mkdir(path, mode) == 0 || (errno == EEXIST && is_folder(path)))
        return 0;
    return fail(err, "cannot make the folder", path);
}

static int remove_entry(const char *path, const struct stat *st, int flag, struct FTW *ftw)
{
    (void)st; /* nftw's */
    (void)flag;
    (void)ftw;
    return remove(path);
}

int file_remove_tree(const char *path, struct err *err)
{
    if (nftw(path, remove_entry, 8, FTW_DEPTH | FTW_PHYS) && errno != ENOENT)
        return err_errno(err, ERR_IO, "cannot remove %s", path);
    return 0;
}

int file_mkdirs(const char *path, mode_t mode, struct err *err)
{
    char *part = str_dup(str_from(path));
    int result = 0;

    /* From the first '/' that has a name before it: "a" of "a/b", "/a" of "/a/b". */
    for (char *at = part; result == 0 && *at; at++) {
        if (*at != '/' || at == part || at[-1] == '/')
            continue;
        *at = '\0';
        result = make_folder(part, mode, err);
        *at = '/';
    }
    if (result == 0)
        result = make_folder(part, mode, err);
    mem_free(part);
    return result;
}

static bool has_suffix(struct str name, const char *const *suffixes)
{
    for (size_t i = 0; suffixes[i]; i++) {
        if (str_ends(name, str_from(suffixes[i])))
            return true;
    }
    return false;
}

static int by_bytes(const void *a, const void *b)
{
    const char *const *x = a;
    const char *const *y = b;

    return strcmp(*x, *y);
}

int file_list(const char *dir, const char *const *suffixes, char ***names, size_t *count,
              struct err *err)
{
    DIR *d = opendir(dir);
    struct dirent *entry;
    char **list = NULL;
    size_t n = 0, cap = 0;

    if (!d)
        return fail(err, "cannot list", dir);
    errno = 0;
    while ((entry = readdir(d))) {
        /* Hidden files are editors' and our own temporary ones. */
        if (entry->d_name[0] == '.' || !has_suffix(str_from(entry->d_name), suffixes))
            continue;
        ARRAY_PUSH(list, n, cap, str_dup(str_from(entry->d_name)));
    }
    if (errno != 0) {
        int result = fail(err, "cannot list", dir);

        closedir(d);
        file_list_free(list, n);
        return result;
    }
    closedir(d);
    if (n)
        qsort(list, n, sizeof(*list), by_bytes);
    *names = list;
    *count = n;
    return 0;
}

void file_list_free(char **names, size_t count)
{
    for (size_t i = 0; i < count; i++)
        mem_free(names[i]);
    mem_free(names);
}

bool file_flag_is_on(const char *path)
{
    struct err ignored;
    struct buf text;
    bool on;

    buf_init(&text, 32);
    on = file_read(path, &text, &ignored) == 0 && !str_starts(buf_str(&text), STR("0"));
    buf_done(&text);
    return on;
}

bool file_exists(const char *path)
{
    return access(path, F_OK) == 0;
}

/* A link that leads nowhere, as to a mount that is not there, is not absent, nor is a path below it. */
bool file_is_absent(const char *path)
{
    struct stat st;
    char *folder;
    bool is_absent;

    if (lstat(path, &st) == 0 || code_of(errno) != ERR_MISSING)
        return false;
    folder = folder_of(path); /* it may be a link that leads nowhere */
    is_absent = strcmp(folder, path) == 0 || file_exists(folder) || file_is_absent(folder);
    mem_free(folder);
    return is_absent;
}
