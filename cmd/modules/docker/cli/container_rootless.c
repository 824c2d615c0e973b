#include "cmd/modules/docker/cli/container_rootless.h"

#include <dirent.h>
#include <stdio.h>
#include <sys/stat.h>

#include "mesh/os/file.h"

#define DESCRIBED_MAX 3u
#define COMMAND_BYTES 65536u
#define NAME_BYTES    64u
#define PATH_BYTES    512u

static bool read_process(const char *proc, const char *pid, const char *file, struct buf *out)
{
    char path[PATH_BYTES];
    struct err ignored; /* the process may have ended */

    (void)snprintf(path, sizeof(path), "%s/%s/%s", proc, pid, file);
    buf_clear(out);
    return file_read(path, out, &ignored) == 0;
}

/* Finds the name among the arguments of conmon. Any user can choose those, so the name ends at the
 * first character that a name cannot have. */
static struct str find_name(struct str arguments)
{
    struct str word = STR_NONE, name = STR_NONE;
    size_t n = 0;

    while (!str_eq(word, STR("-n")) && str_next(&arguments, '\0', &word))
        ;
    (void)str_next(&arguments, '\0', &name);
    while (n < MIN(name.n, NAME_BYTES) &&
           str_has(STR("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-"),
                   name.p[n]))
        n++;
    return n > 0 ? str_sub(name, 0, n) : STR("one");
}

/* Podman runs a conmon for each container, and Docker a shim. Returns the name, or none. */
static struct str find_container(const char *proc, const char *pid, struct buf *text)
{
    if (!read_process(proc, pid, "comm", text))
        return STR_NONE;
    if (str_eq(buf_str(text), STR("containerd-shim\n")))
        return STR("one");
    if (!str_eq(buf_str(text), STR("conmon\n")) || !read_process(proc, pid, "cmdline", text))
        return STR_NONE;
    return find_name(buf_str(text));
}

void container_rootless_describe(const char *proc, struct buf *out)
{
    DIR *all = opendir(proc);
    size_t count = 0;
    struct buf text;

    if (!all)
        return;
    buf_init(&text, COMMAND_BYTES);
    for (const struct dirent *e = readdir(all); e && count <= DESCRIBED_MAX; e = readdir(all)) {
        struct stat process;
        struct str name;

        if (e->d_name[0] < '1' || e->d_name[0] > '9' ||
            fstatat(dirfd(all), e->d_name, &process, 0) < 0 || process.st_uid == 0)
            continue;
        name = find_container(proc, e->d_name, &text);
        if (name.n == 0)
            continue;
        if (count++ == DESCRIBED_MAX)
            buf_adds(out, ", and more");
        else
            buf_printf(out, "%s%.*s of user %u", count > 1 ? ", " : "", STR_ARG(name),
                       (unsigned)process.st_uid);
    }
    buf_done(&text);
    (void)closedir(all); /* it was only read */
}
