#include "mesh/os/log_output.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/os/problems.h"

/* Standard error is shared with other processes, so it cannot be made non-blocking. The lock keeps
 * other threads from taking the room that poll() has found. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static bool is_stalled;
static _Atomic uint64_t dropped;

static bool has_room(int fd, int wait_ms)
{
    struct pollfd p = {.fd = fd, .events = POLLOUT};
    int rc;

    do {
        rc = poll(&p, 1, wait_ms);
    } while (rc < 0 && errno == EINTR);
    return rc != 0; /* the write reports an error */
}

static bool put(int fd, bool is_datagram, struct str line)
{
    ssize_t n;

    do {
        n = is_datagram ? send(fd, line.p, line.n, MSG_NOSIGNAL | MSG_DONTWAIT)
                        : write(fd, line.p, line.n);
    } while (n < 0 && errno == EINTR);
    return n >= 0;
}

bool log_output_write(int fd, bool is_datagram, struct str line)
{
    bool is_dropped, is_good;

    pthread_mutex_lock(&lock);
    is_dropped = is_stalled = !has_room(fd, is_stalled ? 0 : LOG_OUTPUT_WAIT_MS);
    is_good = is_dropped || put(fd, is_datagram, line);
    pthread_mutex_unlock(&lock);
    if (is_dropped)
        problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_LOG_LOST,
                          "lines of this process's log were dropped (%llu since its start): check "
                          "the journal, or the program that reads its standard error",
                          (unsigned long long)++dropped);
    return is_good;
}

uint64_t log_output_dropped(void)
{
    return dropped;
}

/* systemd names the stream in $JOURNAL_STREAM as DEVICE:INODE. A redirection makes that untrue. */
bool log_output_is_journal(void)
{
    const char *stream = getenv("JOURNAL_STREAM");
    char mine[64];
    struct stat st;

    if (!stream || fstat(STDERR_FILENO, &st))
        return false;
    (void)snprintf(mine, sizeof(mine), "%llu:%llu", (unsigned long long)st.st_dev,
                   (unsigned long long)st.st_ino);
    return strcmp(stream, mine) == 0;
}
