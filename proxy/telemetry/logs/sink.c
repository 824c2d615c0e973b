#include "proxy/telemetry/logs/sink.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/crash.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "mesh/os/problems.h"
#include "mesh/os/unix_socket.h"

#define WRITE_WAIT_MS 1000        /* then the pending lines are dropped */
#define ENTRIES_BYTES (64u << 10) /* of the journal that go in one message */

/* ---- rings ---- */

static void wake(const struct sink *k)
{
    uint64_t one = 1;

    if (write(k->wake, &one, sizeof(one)) < 0)
        return; /* the counter is full, so the writer is already woken */
}

static void ring_put(struct sink *k, struct sink_ring *r, struct str line)
{
    size_t head = atomic_load_explicit(&r->head, memory_order_relaxed);
    size_t tail = atomic_load_explicit(&r->tail, memory_order_acquire);
    size_t used = head - tail, at = head % SINK_RING_BYTES;
    size_t before_wrap = MIN(line.n, SINK_RING_BYTES - at);

    if (line.n > SINK_RING_BYTES - used) {
        atomic_fetch_add_explicit(&r->dropped, 1, memory_order_relaxed);
        atomic_store_explicit(&k->has_overflowed, true, memory_order_relaxed);
        return;
    }
    memcpy(r->bytes + at, line.p, before_wrap);
    memcpy(r->bytes, line.p + before_wrap, line.n - before_wrap);
    atomic_store(&r->head, head + line.n); /* ordered before the look at is_asleep */
    atomic_fetch_add_explicit(&r->lines, 1, memory_order_relaxed);
    if (atomic_load(&k->is_asleep) && atomic_exchange(&k->is_asleep, false))
        wake(k);
    if (used + line.n < SINK_RING_BYTES / 2) {
        r->woken = false;
    } else if (!r->woken) {
        r->woken = true;
        wake(k);
    }
}

struct buf *sink_line(struct sink *k, size_t ring)
{
    struct buf *line = &k->rings[ring].line;

    buf_clear(line);
    return line;
}

void sink_put(struct sink *k, size_t ring)
{
    struct buf *line = &k->rings[ring].line;

    if (line->failed && line->n > 1) { /* a truncated line still needs its newline */
        line->p[line->n - 1] = '\n';
        if (atomic_load_explicit(&k->is_journal, memory_order_relaxed))
            line->p[line->n - 2] = '\n';
    }
    ring_put(k, &k->rings[ring], buf_str(line));
}

/* ---- the writer ---- */

/* A stalled reader must block neither other logs nor shutdown. A write of PIPE_BUF bytes does not
 * block once poll reports room. */
static bool write_all(int fd, bool is_file, const char *p, size_t n)
{
    size_t most = is_file ? n : PIPE_BUF;

    while (n > 0) {
        struct pollfd pfd = {.fd = fd, .events = POLLOUT};
        ssize_t done;

        if (!is_file && poll(&pfd, 1, WRITE_WAIT_MS) <= 0) {
            errno = ETIMEDOUT;
            return false;
        }
        done = write(fd, p, MIN(n, most));
        if (done < 0 && (errno == EINTR || errno == EAGAIN))
            continue;
        if (done == 0)
            errno = EIO;
        if (done <= 0)
            return false;
        p += done;
        n -= (size_t)done;
    }
    return true;
}

/* `error` is that of the last write, or 0. */
static void report_write(struct sink *k, int fd, int error)
{
    const struct str subject = {(const char *)&k->wake, sizeof(k->wake)}; /* tells sinks apart */
    char link[32], path[PATH_MAX];
    ssize_t n;

    if (!error) {
        if (k->has_failed)
            problem_clear_on(subject, PROBLEM_ACCESS_LOG_LOST);
        k->has_failed = false;
        return;
    }
    k->has_failed = true;
    (void)snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    n = readlink(link, path, sizeof(path));
    problem_raise_on(subject, PROBLEM_ACCESS_LOG_LOST,
                     "lines of the access log %.*s are lost (%s): check the free space, or the "
                     "program that reads it",
                     (int)MAX(n, 0), path, strerror(error));
}

/* Count the lines in `n` dropped bytes. A journal entry ends with an empty line. */
static void count_dropped(struct sink_ring *r, const char *p, size_t n, bool is_journal)
{
    uint64_t lines = 0;

    for (size_t i = 1; i < n; i++)
        lines += p[i] == '\n' && (!is_journal || p[i - 1] == '\n');
    atomic_fetch_add_explicit(&r->dropped, MAX(lines, 1), memory_order_relaxed);
}

/* Send as many whole entries as fit in one message, and return their size. An oversized entry is
 * dropped. */
static size_t send_entries(struct sink *k, struct sink_ring *r, size_t tail, size_t n, int fd,
                           char *room)
{
    size_t at = tail % SINK_RING_BYTES, taken = MIN(n, ENTRIES_BYTES),
           before_wrap = MIN(taken, SINK_RING_BYTES - at), end;
    int error;

    memcpy(room, r->bytes + at, before_wrap);
    memcpy(room + before_wrap, r->bytes, taken - before_wrap);
    for (end = taken; end >= 2 && (room[end - 1] != '\n' || room[end - 2] != '\n');)
        end--;
    if (end < 2) {
        count_dropped(r, room, taken, true);
        return taken;
    }
    error = send(fd, room, end, MSG_NOSIGNAL) < 0 ? errno : 0;
    report_write(k, fd, error);
    if (error)
        count_dropped(r, room, end, true);
    return end;
}

static size_t write_lines(struct sink *k, struct sink_ring *r, size_t tail, size_t n, int fd,
                          bool is_file)
{
    size_t at = tail % SINK_RING_BYTES;
    int error;

    n = MIN(n, SINK_RING_BYTES - at);
    error = fd < 0 || write_all(fd, is_file, r->bytes + at, n) ? 0 : errno;
    report_write(k, fd, error);
    if (fd < 0 || error)
        count_dropped(r, r->bytes + at, n, false);
    return n;
}

static void drain_ring(struct sink *k, struct sink_ring *r, char *room)
{
    size_t tail = atomic_load_explicit(&r->tail, memory_order_relaxed);
    size_t head = atomic_load_explicit(&r->head, memory_order_acquire);

    while (tail != head) {
        int fd = atomic_load_explicit(&k->fd, memory_order_acquire);

        if (fd >= 0 && atomic_load_explicit(&k->is_journal, memory_order_relaxed))
            tail += send_entries(k, r, tail, head - tail, fd, room);
        else
            tail += write_lines(k, r, tail, head - tail, fd,
                                atomic_load_explicit(&k->is_file, memory_order_relaxed));
        atomic_store_explicit(&r->tail, tail, memory_order_release);
    }
}

static void await_wake(const struct sink *k, int timeout_ms)
{
    struct pollfd pfd = {.fd = k->wake, .events = POLLIN};
    eventfd_t count;

    if (poll(&pfd, 1, timeout_ms) > 0)
        (void)eventfd_read(k->wake, &count); /* it only empties the counter */
}

static size_t fullest_ring_bytes(const struct sink *k)
{
    size_t bytes = 0;

    for (size_t i = 0; i < k->count; i++)
        bytes = MAX(bytes, atomic_load(&k->rings[i].head) - atomic_load(&k->rings[i].tail));
    return bytes;
}

/* Sleeps until there is a line, and then gives others the time to follow. After a failure it does
 * not sleep, because the problem also ends when the log is turned off. */
static void await_lines(struct sink *k)
{
    atomic_store(&k->is_asleep, true);
    if (fullest_ring_bytes(k) == 0 && !k->has_failed)
        await_wake(k, -1);
    atomic_store(&k->is_asleep, false);
    if (!atomic_load(&k->stopping) && fullest_ring_bytes(k) < SINK_RING_BYTES / 2)
        await_wake(k, SINK_FLUSH_MS);
}

static void *writer(void *arg)
{
    struct sink *k = arg;
    char *room = mem_alloc(ENTRIES_BYTES);
    bool last = false;

    crash_prepare_thread();
    while (!last) {
        last = atomic_load_explicit(&k->stopping, memory_order_acquire);
        if (!last)
            await_lines(k);
        for (size_t i = 0; i < k->count; i++)
            drain_ring(k, &k->rings[i], room);
        if (!sink_is_on(k) || atomic_load_explicit(&k->is_unused, memory_order_relaxed))
            report_write(k, -1, 0);
        if (atomic_exchange_explicit(&k->has_overflowed, false, memory_order_relaxed))
            problem_raise_for(
                PROBLEM_RECENT_MS, PROBLEM_ACCESS_LOG_OVERFLOW,
                "lines of an access log are lost, because they come faster than they "
                "can be written: log fewer requests by a filter, or use a faster disk");
    }
    report_write(k, -1, 0);
    mem_free(room);
    return NULL;
}

static void free_rings(struct sink *k)
{
    for (size_t i = 0; i < k->count; i++) {
        mem_free(k->rings[i].bytes);
        buf_done(&k->rings[i].line);
    }
    mem_free(k->rings);
    k->rings = NULL;
    k->count = 0;
}

void sink_use(struct sink *k, int fd)
{
    int type = 0;
    socklen_t n = sizeof(type);
    bool is_datagram =
        fd >= 0 && getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &n) == 0 && type == SOCK_DGRAM;
    struct stat st;

    atomic_store_explicit(&k->is_file, fd >= 0 && fstat(fd, &st) == 0 && S_ISREG(st.st_mode),
                          memory_order_relaxed);
    atomic_store_explicit(&k->is_journal, is_datagram, memory_order_relaxed);
    atomic_store_explicit(&k->fd, fd, memory_order_release);
}

int sink_start(struct sink *k, size_t rings, int fd, struct err *err)
{
    memset(k, 0, sizeof(*k));
    sink_use(k, fd);
    k->wake = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (k->wake < 0)
        return err_errno(err, ERR_IO, "access log: eventfd");
    k->rings = mem_array(rings, sizeof(*k->rings));
    k->count = rings;
    for (size_t i = 0; i < rings; i++) {
        k->rings[i].bytes = mem_alloc(SINK_RING_BYTES);
        buf_init(&k->rings[i].line, SINK_LINE_BYTES);
    }
    if (pthread_create(&k->thread, NULL, writer, k) != 0) {
        free_rings(k);
        close(k->wake);
        return err_set(err, ERR_IO, "access log: the writer thread cannot be started");
    }
    (void)pthread_setname_np(k->thread, "weft-access"); /* for ps -T */
    k->started = true;
    return 0;
}

void sink_stop(struct sink *k)
{
    if (!k->started)
        return;
    atomic_store_explicit(&k->stopping, true, memory_order_release);
    wake(k);
    pthread_join(k->thread, NULL);
    close(k->wake);
    free_rings(k);
    k->started = false;
}

bool sink_is_on(const struct sink *k)
{
    return atomic_load_explicit(&k->fd, memory_order_relaxed) >= 0;
}

uint64_t sink_dropped(const struct sink *k)
{
    uint64_t n = 0;

    for (size_t i = 0; i < k->count; i++)
        n += atomic_load_explicit(&k->rings[i].dropped, memory_order_relaxed);
    return n;
}

/* ---- descriptors ---- */

static int open_journal(struct err *err)
{
    int fd = unix_connect(STR(SINK_JOURNAL), SOCK_DGRAM, err), room = 8 << 20;

    if (fd < 0)
        return err_wrap(err, "the journal");
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &room, sizeof(room)); /* less is fine, too */
    return fd;
}

static int open_log(const char *path, struct err *err)
{
    int fd = file_open_within(path, O_WRONLY | O_CREAT | O_APPEND, 0640, err);

    if (fd >= 0)
        owner_hand_over(path, fd);
    if (fd < 0 && (errno == ETIMEDOUT || errno == EIO || errno == ESTALE || errno == ENOTCONN ||
                   errno == EMFILE || errno == ENFILE))
        err->code = SINK_ERR_TEMPORARY;
    return fd;
}

int sink_open(const char *path, struct err *err)
{
    int fd;

    if (strcmp(path, SINK_JOURNAL) == 0)
        return open_journal(err);
    if (strcmp(path, "/dev/stdout") == 0)
        fd = fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, 0);
    else if (strcmp(path, "/dev/stderr") == 0)
        fd = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0);
    else
        return open_log(path, err);
    return fd < 0 ? err_errno(err, ERR_IO, "%s", path) : fd;
}
