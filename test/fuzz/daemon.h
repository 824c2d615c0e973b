/* What a whole daemon needs beyond isolation.h. Only the fuzzer's folder changes. There are no
 * datagram or netlink sockets, no signal is sent or caught, and the host has no interfaces. Files
 * are not synchronized, the log is silent without FUZZ_TRACE, and random.h is repeatable.
 *
 * The functions of the C library are replaced by defining them.
 */
#pragma once

#include "test/fuzz/isolation.h"

#include <ifaddrs.h>
#include <poll.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <sys/syscall.h>

#include "mesh/base/random.h"
#include "mesh/os/news.h"

#define DAEMON_FDS 512 /* that are checked for leaks */

static struct {
    uint64_t random;
    int signals; /* writes to what the daemon takes for its signalfd; 0: none */
    unsigned stop_requests;
    struct pollfd fds[DAEMON_FDS]; /* before the input */
} process;

__typeof__(random_u64) __wrap_random_u64;
__typeof__(random_bytes) __wrap_random_bytes;
__typeof__(log_line) __wrap_log_line;

uint64_t __wrap_random_u64(void)
{
    return random_next(&process.random);
}

void __wrap_random_bytes(void *out, size_t n)
{
    for (size_t i = 0; i < n; i++)
        ((uint8_t *)out)[i] = (uint8_t)__wrap_random_u64();
}

PRINTF_LIKE(2, 3) void __wrap_log_line(enum log_level level, const char *fmt, ...)
{
    char text[1024];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    fuzz_trace(level == LOG_ERROR ? STR("error") : STR("log"), str_from(text));
}

int socket(int domain, int type, int protocol)
{
    const int kind = type & ~(SOCK_NONBLOCK | SOCK_CLOEXEC);

    if (kind != SOCK_STREAM && !(domain == AF_UNIX && kind == SOCK_SEQPACKET))
        return isolation_refuse();
    return (int)syscall(SYS_socket, domain, type, protocol);
}

int getifaddrs(struct ifaddrs **ifap)
{
    *ifap = NULL;
    return 0;
}

/* isolation.h lets /tmp itself be read. */
static bool daemon_may_change(const char *path)
{
    errno = EEXIST;
    return strcmp(path, "/tmp") != 0 && isolation_has_path(path);
}

int mkostemp(char *template, int flags)
{
    return daemon_may_change(template) ? mkostemps(template, 0, flags) : -1;
}

int mkdir(const char *path, mode_t mode)
{
    return daemon_may_change(path) ? mkdirat(AT_FDCWD, path, mode) : -1;
}

int chmod(const char *file, mode_t mode)
{
    return daemon_may_change(file) ? fchmodat(AT_FDCWD, file, mode, 0) : -1;
}

int unlink(const char *name)
{
    return daemon_may_change(name) ? unlinkat(AT_FDCWD, name, 0) : -1;
}

int rename(const char *old, const char *new)
{
    if (!daemon_may_change(old) || !daemon_may_change(new))
        return -1;
    return renameat(AT_FDCWD, old, AT_FDCWD, new);
}

int fsync(int fd)
{
    return fd < 0 ? -1 : 0;
}

int fdatasync(int fildes)
{
    return fsync(fildes);
}

int signalfd(int fd, const sigset_t *mask, int flags)
{
    int ends[2];

    CHECK(fd < 0 && pthread_sigmask(SIG_UNBLOCK, mask, NULL) == 0 && pipe2(ends, flags) == 0);
    if (process.signals)
        close(process.signals);
    process.signals = ends[1];
    return ends[0];
}

/* A daemon may ask itself to stop. */
int kill(pid_t pid, int sig)
{
    const struct signalfd_siginfo info = {.ssi_signo = SIGTERM};

    if (pid != getpid() || sig != SIGTERM || !process.signals)
        return isolation_refuse();
    process.stop_requests++;
    CHECK_INT(write(process.signals, &info, sizeof(info)), sizeof(info));
    return 0;
}

static inline void daemon_list_fds(struct pollfd out[DAEMON_FDS])
{
    for (int fd = 0; fd < DAEMON_FDS; fd++)
        out[fd] = (struct pollfd){.fd = fd};
    while (poll(out, DAEMON_FDS, 0) < 0)
        CHECK_INT(errno, EINTR);
}

static inline void daemon_begin(void)
{
    signal(SIGPIPE, SIG_IGN);
    log_level = LOG_INFO;
    (void)str_hash(STR("")); /* the first call takes a random key */
    process.random = 1;
    process.stop_requests = 0;
    (void)eventfd_read(news_fd(), &(eventfd_t){0}); /* it lasts as long as the process */
    daemon_list_fds(process.fds);
}

/* Close what was opened since daemon_begin(), as an exit would. Returns how many there were. */
static inline unsigned daemon_end(void)
{
    struct pollfd now[DAEMON_FDS];
    unsigned left = 0;

    if (process.signals)
        close(process.signals);
    process.signals = 0;
    daemon_list_fds(now);
    for (int fd = 0; fd < DAEMON_FDS; fd++) {
        if (process.fds[fd].revents & POLLNVAL && !(now[fd].revents & POLLNVAL))
            left += close(fd) == 0;
    }
    return left;
}
