#include "mesh/os/inherit.h"

#include <dirent.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/base/str.h"
#include "mesh/os/unix_socket.h"

static int option(int fd, int name)
{
    int value = 0;
    socklen_t n = sizeof(value);

    return getsockopt(fd, SOL_SOCKET, name, &value, &n) ? -1 : value;
}

static bool is_listening(int fd)
{
    struct sockaddr_storage peer;
    socklen_t n = sizeof(peer);
    int domain = option(fd, SO_DOMAIN);
    struct sockaddr_storage own;
    socklen_t own_n = sizeof(own);
    struct addr at;

    if (option(fd, SO_ACCEPTCONN) == 1)
        return true;
    return (domain == AF_INET || domain == AF_INET6) && option(fd, SO_TYPE) == SOCK_DGRAM &&
           getpeername(fd, (struct sockaddr *)&peer, &n) < 0 &&
           getsockname(fd, (struct sockaddr *)&own, &own_n) == 0 &&
           addr_from_sockaddr((struct sockaddr *)&own, &at) && at.port != 0;
}

void inherit_add(struct inherit *in, int fd)
{
    in->fds = mem_realloc(in->fds, (in->count + 1) * sizeof(*in->fds));
    in->fds[in->count++] = fd;
}

void inherit_collect(struct inherit *out)
{
    DIR *dir = opendir("/proc/self/fd");
    struct dirent *entry;

    while (dir && (entry = readdir(dir))) {
        uint64_t number;
        int fd;

        if (!str_uint(str_from(entry->d_name), 0, INT32_MAX, &number) || !is_listening((int)number))
            continue;
        fd = fcntl((int)number, F_DUPFD_CLOEXEC, 0);
        /* Check again: another thread may have closed and reused the number. */
        if (fd >= 0 && is_listening(fd))
            inherit_add(out, fd);
        else if (fd >= 0)
            (void)close(fd);
    }
    if (dir)
        (void)closedir(dir);
}

static int claim(struct inherit *in, size_t i)
{
    int fd = in->fds[i];

    in->fds[i] = -1;
    return fd;
}

static bool find_address(int fd, int type, struct addr *out)
{
    struct sockaddr_storage own;
    socklen_t n = sizeof(own);

    return fd >= 0 && option(fd, SO_TYPE) == type &&
           getsockname(fd, (struct sockaddr *)&own, &n) == 0 &&
           addr_from_sockaddr((struct sockaddr *)&own, out);
}

int inherit_take(struct inherit *in, int type, const struct addr *at)
{
    for (size_t i = 0; in && i < in->count; i++) {
        struct addr found;

        if (find_address(in->fds[i], type, &found) && addr_eq(&found, at))
            return claim(in, i);
    }
    return -1;
}

bool inherit_release_overlapping(struct inherit *in, const struct addr *at)
{
    const int one = 1;
    bool has_released = false;

    for (size_t i = 0; in && i < in->count; i++) {
        struct addr found;

        if (!find_address(in->fds[i], SOCK_STREAM, &found) || found.port != at->port ||
            !(addr_is_any(&found) || addr_is_any(at)))
            continue;
        has_released |= setsockopt(in->fds[i], SOL_SOCKET, SO_REUSEPORT, &one, sizeof(one)) == 0;
        (void)close(claim(in, i));
    }
    return has_released;
}

int inherit_take_path(struct inherit *in, const char *path)
{
    for (size_t i = 0; in && i < in->count; i++) {
        char name[UNIX_NAME_MAX];
        struct err ignored;

        if (in->fds[i] >= 0 && unix_name(in->fds[i], name, &ignored) == 0 &&
            strcmp(name, path) == 0)
            return claim(in, i);
    }
    return -1;
}

void inherit_done(struct inherit *in)
{
    for (size_t i = 0; i < in->count; i++) {
        if (in->fds[i] >= 0)
            (void)close(in->fds[i]);
    }
    mem_free(in->fds);
    *in = (struct inherit){0};
}
