/* Files. They are real, below the host's folder, and nothing can make a symbolic link there. What
 * would differ between runs is replaced: owners, times, temporary names and the order of names. */
#include "test/sim/system/parts.h"

#define REAL(path) host_path(current->process->host, path, (char[PATH_MAX]){0})

struct file {
    struct description description;
    int fd; /* the real one */
};

struct folder {
    struct dirent **entries;
    int count, next;
};

const char *host_path(const struct host *h, const char *path, char out[PATH_MAX])
{
    const int n =
        snprintf(out, PATH_MAX, "%s/%s/%s", system_options.folder, h->name, path + (*path == '/'));

    if (n >= PATH_MAX || strstr(path, ".."))
        system_lacks("a path that may lead out of the host's folder");
    return out;
}

static ssize_t write_and_date(int fd, const void *p, size_t n)
{
    const struct timespec now = clock_read(CLOCK_REALTIME);
    const ssize_t written = write(fd, p, n);

    if (written >= 0)
        futimens(fd, (struct timespec[]){now, now});
    return written;
}

void host_write_file(const struct host *h, const char *path, const char *text)
{
    char real[PATH_MAX];
    int fd;

    host_path(h, path, real);
    for (char *p = real + strlen(system_options.folder); (p = strchr(p + 1, '/'));) {
        *p = '\0';
        mkdir(real, 0755);
        *p = '/';
    }
    fd = open(real, O_WRONLY | O_CREAT | O_TRUNC, 0644);
    if (fd < 0 || write_and_date(fd, text, strlen(text)) < 0)
        abort();
    close(fd);
}

void host_remove_file(const struct host *h, const char *path)
{
    char real[PATH_MAX];

    if (unlink(host_path(h, path, real)))
        abort();
}

static int is_entry(const struct dirent *e)
{
    return strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0;
}

static void copy_file(const char *from, const char *to, const struct stat *s)
{
    const int in = open(from, O_RDONLY), out = open(to, O_WRONLY | O_CREAT, s->st_mode & 0777);
    char part[4096];
    ssize_t n;

    while ((n = read(in, part, sizeof(part))) > 0 && write(out, part, (size_t)n) == n)
        continue;
    if (n != 0 || futimens(out, (struct timespec[]){s->st_atim, s->st_mtim}))
        abort();
    close(in);
    close(out);
}

/* Copies what the real folder has to `to`, or deletes it if that is NULL. */
static void walk_folder(const char *folder, const char *to)
{
    struct dirent **entries = NULL;
    const int count = scandir(folder, &entries, is_entry, alphasort);

    for (int i = 0; i < count; i++) {
        char *path, *copy = NULL;
        struct stat s;

        if (asprintf(&path, "%s/%s", folder, entries[i]->d_name) < 0 || stat(path, &s) ||
            (to && asprintf(&copy, "%s/%s", to, entries[i]->d_name) < 0))
            abort();
        if (copy && S_ISDIR(s.st_mode))
            mkdir(copy, s.st_mode & 0777);
        if (S_ISDIR(s.st_mode))
            walk_folder(path, copy);
        else if (copy)
            copy_file(path, copy, &s);
        if (!copy && remove(path))
            abort();
        free(path);
        free(copy);
        free(entries[i]);
    }
    free(entries);
}

void host_copy_folder(const struct host *h, const char *from, const char *to)
{
    char real_from[PATH_MAX], real_to[PATH_MAX];

    mkdir(host_path(h, to, real_to), 0700);
    walk_folder(real_to, NULL);
    walk_folder(host_path(h, from, real_from), real_to);
}

/* ---- open files ---- */

static int poll_file(struct description *d)
{
    return POLLIN | POLLOUT;
}

static ssize_t read_file(struct description *d, void *p, size_t n)
{
    return read(((struct file *)d)->fd, p, n);
}

static ssize_t write_file(struct description *d, const void *p, size_t n)
{
    return write_and_date(((struct file *)d)->fd, p, n);
}

static void close_file(struct description *d)
{
    close(((struct file *)d)->fd);
    sim_free(d);
}

static const struct description_ops file_ops = {poll_file, read_file, write_file, close_file};

static int real_fd(int fd)
{
    const struct file *f = descriptor_find(fd, &file_ops);

    return f ? f->fd : -1;
}

int sim_open(const char *path, int flags, ...)
{
    struct file *f;
    va_list ap;
    int fd;

    va_start(ap, flags);
    fd = open(REAL(path), flags, (flags & O_CREAT) ? va_arg(ap, mode_t) : 0);
    va_end(ap);
    if (fd < 0)
        return -1;
    f = sim_calloc(1, sizeof(*f));
    f->fd = fd;
    return descriptor_add(&f->description, &file_ops, 0);
}

static char *make_unique(char *pattern)
{
    static unsigned count;

    (void)snprintf(pattern + strlen(pattern) - 6, 7, "%06u", ++count % 1000000);
    return pattern;
}

int sim_mkostemp(char *pattern, int flags)
{
    return sim_open(make_unique(pattern), flags | O_RDWR | O_CREAT | O_EXCL, 0600);
}

char *sim_mkdtemp(char *pattern)
{
    return sim_mkdir(make_unique(pattern), 0700) ? NULL : pattern;
}

FILE *sim_fopen(const char *path, const char *mode)
{
    return fopen(REAL(path), mode);
}

off_t sim_lseek(int fd, off_t offset, int whence)
{
    return lseek(real_fd(fd), offset, whence);
}

ssize_t sim_pread(int fd, void *p, size_t n, off_t at)
{
    return pread(real_fd(fd), p, n, at);
}

ssize_t sim_pwrite(int fd, const void *p, size_t n, off_t at)
{
    return pwrite(real_fd(fd), p, n, at);
}

int sim_ftruncate(int fd, off_t size)
{
    return ftruncate(real_fd(fd), size);
}

int sim_fallocate(int fd, int mode, off_t at, off_t n)
{
    return fail_with(EOPNOTSUPP);
}

int sim_fchmod(int fd, mode_t mode)
{
    return real_fd(fd) < 0 ? 0 : fchmod(real_fd(fd), mode);
}

int sim_fsync(int fd)
{
    return 0;
}

int sim_fdatasync(int fd)
{
    return 0;
}

int sim_flock(int fd, int operation)
{
    while (flock(real_fd(fd), operation | LOCK_NB)) {
        if (errno != EWOULDBLOCK || (operation & LOCK_NB))
            return -1;
        thread_sleep(10);
    }
    return 0;
}

/* ---- attributes ---- */

static int normalize(struct stat *s)
{
    s->st_uid = s->st_gid = 0;
    if (!S_ISREG(s->st_mode) || s->st_size == 0)
        s->st_mtim = (struct timespec){0};
    s->st_atim = s->st_ctim = s->st_mtim;
    return 0;
}

int sim_stat(const char *path, struct stat *out)
{
    return stat(REAL(path), out) ? -1 : normalize(out);
}

int sim_lstat(const char *path, struct stat *out)
{
    return sim_stat(path, out);
}

int sim_fstat(int fd, struct stat *out)
{
    if (real_fd(fd) >= 0)
        return fstat(real_fd(fd), out) ? -1 : normalize(out);
    *out = (struct stat){.st_mode = S_IFIFO};
    return descriptor_find(fd, NULL) ? 0 : -1;
}

int sim_statvfs(const char *path, struct statvfs *out)
{
    *out = (struct statvfs){.f_bsize = 4096,
                            .f_frsize = 4096,
                            .f_blocks = 1 << 24,
                            .f_bfree = 1 << 23,
                            .f_bavail = 1 << 23};
    return 0;
}

int sim_access(const char *path, int mode)
{
    return access(REAL(path), F_OK);
}

int sim_euidaccess(const char *path, int mode)
{
    return sim_access(path, mode);
}

int sim_faccessat(int folder, const char *path, int mode, int flags)
{
    assert(folder == AT_FDCWD);
    return sim_access(path, mode);
}

int sim_chmod(const char *path, mode_t mode)
{
    return chmod(REAL(path), mode);
}

/* ---- names ---- */

int sim_mkdir(const char *path, mode_t mode)
{
    return mkdir(REAL(path), mode);
}

int sim_remove(const char *path)
{
    return remove(REAL(path));
}

/* The product only removes trees, so entries come before their folder, and have no other facts. */
int sim_nftw(const char *path, int (*fn)(const char *, const struct stat *, int, struct FTW *),
             int descriptors, int flags)
{
    struct dirent **entries = NULL;
    int count, result = 0;
    struct stat s;

    if (flags != (FTW_DEPTH | FTW_PHYS))
        system_lacks("nftw with these flags");
    if (stat(REAL(path), &s))
        return -1;
    count = scandir(REAL(path), &entries, is_entry, alphasort);
    for (int i = 0; i < count; i++) {
        char child[PATH_MAX];

        (void)snprintf(child, sizeof(child), "%s/%s", path, entries[i]->d_name);
        result = result ? result : sim_nftw(child, fn, descriptors, flags);
        free(entries[i]);
    }
    free(entries);
    return result ? result : fn(path, &s, S_ISDIR(s.st_mode) ? FTW_DP : FTW_F, NULL);
}

int sim_rmdir(const char *path)
{
    return rmdir(REAL(path));
}

int sim_unlink(const char *path)
{
    return unlink(REAL(path));
}

int sim_rename(const char *from, const char *to)
{
    return rename(REAL(from), REAL(to));
}

int sim_link(const char *from, const char *to)
{
    return link(REAL(from), REAL(to));
}

char *sim_realpath(const char *path, char *out)
{
    if (sim_access(path, F_OK))
        return NULL;
    return memcpy(out ? out : sim_malloc(PATH_MAX), path, strlen(path) + 1);
}

ssize_t sim_readlink(const char *path, char *out, size_t n)
{
    return sim_access(path, F_OK) ? -1 : fail_with(EINVAL);
}

DIR *sim_opendir(const char *path)
{
    struct folder f = {0};

    f.count = scandir(REAL(path), &f.entries, NULL, alphasort);
    return f.count < 0 ? NULL : memcpy(sim_malloc(sizeof(f)), &f, sizeof(f));
}

struct dirent *sim_readdir(DIR *d)
{
    struct folder *f = (struct folder *)d;

    return f->next < f->count ? f->entries[f->next++] : NULL;
}

int sim_closedir(DIR *d)
{
    struct folder *f = (struct folder *)d;

    for (int i = 0; i < f->count; i++)
        free(f->entries[i]);
    free(f->entries);
    sim_free(f);
    return 0;
}

/* The agent looks for saved firewalls, which no host has. */
int sim_glob(const char *pattern, int flags, int (*on_error)(const char *, int), glob_t *out)
{
    *out = (glob_t){0};
    return GLOB_NOMATCH;
}
