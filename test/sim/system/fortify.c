/* The checked forms of simulated calls. Which of them the product uses depends on the compiler. */
#include <limits.h>

#include "test/sim/system/interfaces.h"

int sim__open_2(const char *path, int flags)
{
    assert(!(flags & O_CREAT));
    return sim_open(path, flags);
}

int sim__poll_chk(struct pollfd *fds, nfds_t count, int ms, size_t room)
{
    assert(count <= room / sizeof(*fds));
    return sim_poll(fds, count, ms);
}

ssize_t sim__read_chk(int fd, void *p, size_t n, size_t room)
{
    assert(n <= room);
    return sim_read(fd, p, n);
}

ssize_t sim__pread_chk(int fd, void *p, size_t n, off_t at, size_t room)
{
    assert(n <= room);
    return sim_pread(fd, p, n, at);
}

ssize_t sim__recv_chk(int fd, void *p, size_t n, size_t room, int flags)
{
    assert(n <= room);
    return sim_recv(fd, p, n, flags);
}

char *sim__realpath_chk(const char *path, char *out, size_t room)
{
    assert(room >= PATH_MAX);
    return sim_realpath(path, out);
}
