/* Makes a program of stories take the same branches in every run, and those of a worker's thread.
 * It is linked only into the program that makes the profile for the packages. Its functions take
 * the place of the C library's, also for other libraries. */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "proxy/wire/bytes.h"

#define NOW_S  1800000000
#define RTT_US 100

__attribute__((constructor)) static void act_as_worker(void)
{
    mem_set_wiping(false);
    bytes_pool_skip_wiping();
    mem_set_caching(true);
}

/* The numbers of descriptors size libevent's tables, and so move every later address. */
__attribute__((constructor)) static void close_inherited(void)
{
    closefrom(STDERR_FILENO + 1);
}

// NOLINTBEGIN(readability-inconsistent-declaration-parameter-name): glibc's are reserved
ssize_t getrandom(void *out, size_t n, unsigned flags)
{
    static uint64_t state = 1;

    (void)flags; /* it never blocks */
    for (size_t i = 0; i < n; i++)
        ((uint8_t *)out)[i] = (uint8_t)random_next(&state);
    return (ssize_t)n;
}

/* chaos.c adds the time of the story. */
int clock_gettime(clockid_t id, struct timespec *out)
{
    (void)id; /* all stand still */
    *out = (struct timespec){.tv_sec = NOW_S};
    return 0;
}

time_t time(time_t *out)
{
    if (out)
        *out = NOW_S;
    return NOW_S;
}

/* The only thread of a story is the writer of the access log, which has nothing to write. */
int pthread_create(pthread_t *thread, const pthread_attr_t *how, void *(*run)(void *), void *arg)
{
    (void)how, (void)run, (void)arg;
    *thread = pthread_self();
    return 0;
}

int pthread_join(pthread_t thread, void **result)
{
    (void)thread, (void)result;
    return 0;
}

/* The kernel measures a connection in real time. Only its state is passed on. */
int getsockopt(int fd, int level, int name, void *value, socklen_t *bytes)
{
    int rc = (int)syscall(SYS_getsockopt, fd, level, name, value, bytes);
    struct tcp_info *info = value;

    if (rc == 0 && level == IPPROTO_TCP && name == TCP_INFO && *bytes >= sizeof(*info)) {
        uint8_t state = info->tcpi_state;

        memset(value, 0, *bytes);
        *info = (struct tcp_info){.tcpi_state = state, .tcpi_rtt = RTT_US};
    }
    return rc;
}
// NOLINTEND(readability-inconsistent-declaration-parameter-name)
