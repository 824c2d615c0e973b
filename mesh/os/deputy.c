#include "mesh/os/deputy.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

#include "mesh/base/uninitialized.h"
#include "mesh/os/log.h"
#include "mesh/os/spawn.h"
#include "mesh/os/unix_socket.h"

#define PACKET_BYTES 16384u /* of a body */
/* A wait consists of several timeouts, because a pause of the whole machine ends one at once. */
#define TIMEOUTS         3u
#define RELEASE_TIMEOUTS 60u /* iptables may wait for its lock several times */

/* A message is this packet, and as many further ones as the rest of its body needs. */
struct first_packet {
    struct deputy_head head;
    char body[PACKET_BYTES];
};

static pid_t deputy;
static int door = -1;            /* by which the deputy gets new connections */
static pthread_key_t connection; /* of a thread: its descriptor plus one */
static atomic_bool is_stopped;

/* ---- messages ---- */

static int fail(int error)
{
    errno = error;
    return -1;
}

static int send_packet(int socket, unsigned timeouts, struct str bytes, int fd)
{
    struct err ignored; /* errno is kept */

    while (unix_send(socket, bytes, &fd, fd >= 0, 0, &ignored)) {
        if (errno != EAGAIN || --timeouts == 0)
            return fail(errno == ECONNRESET ? EPIPE : errno);
    }
    return 0;
}

static ssize_t receive_packet(int socket, unsigned timeouts, struct unix_message *m)
{
    struct err ignored; /* errno is kept */
    ssize_t n;

    while ((n = unix_receive(socket, m, 0, &ignored)) < 0 && errno == EAGAIN) {
        if (--timeouts == 0)
            return -1;
    }
    return n > 0 ? n : fail(EPIPE);
}

int deputy_write(int socket, unsigned timeouts, struct deputy_head head, struct str body, int fd)
{
    const size_t first = MIN(body.n, PACKET_BYTES);
    UNINITIALIZED char packet[sizeof(struct first_packet)];

    if (body.n > DEPUTY_BODY_BYTES)
        return fail(EMSGSIZE);
    head.size = (uint32_t)body.n;
    memcpy(packet, &head, sizeof(head));
    if (first > 0)
        memcpy(packet + sizeof(head), body.p, first);
    if (send_packet(socket, timeouts, (struct str){packet, sizeof(head) + first}, fd))
        return -1;
    for (size_t at = first; at < body.n; at += PACKET_BYTES) {
        if (send_packet(socket, timeouts, str_sub(body, at, PACKET_BYTES), -1))
            return fail(errno == EAGAIN ? EAGAIN : EPIPE);
    }
    return 0;
}

int deputy_read(int socket, unsigned timeouts, struct deputy_head *head, struct buf *body, int *fd)
{
    UNINITIALIZED struct first_packet p;
    struct unix_message m = {&p, sizeof(p), fd, fd != NULL, 0};
    ssize_t n;

    if (fd)
        *fd = -1;
    n = receive_packet(socket, timeouts, &m);
    if (n < (ssize_t)sizeof(*head) || p.head.size > DEPUTY_BODY_BYTES)
        return n < 0 ? -1 : fail(EPIPE);
    *head = p.head;
    n -= (ssize_t)sizeof(*head);
    m = (struct unix_message){.bytes = p.body, .bytes_max = sizeof(p.body)};
    for (size_t left = head->size; n >= 0; n = receive_packet(socket, timeouts, &m)) {
        if ((size_t)n > left)
            return fail(EPIPE);
        if (body)
            buf_add(body, (struct str){p.body, (size_t)n});
        left -= (size_t)n;
        if (left == 0)
            return 0;
    }
    return -1;
}

/* ---- the process ---- */

static int set_timeouts(int socket)
{
    const struct timeval t = {.tv_sec = DEPUTY_WAIT_MS / 1000 / TIMEOUTS};

    return setsockopt(socket, SOL_SOCKET, SO_RCVTIMEO, &t, sizeof(t)) ||
           setsockopt(socket, SOL_SOCKET, SO_SNDTIMEO, &t, sizeof(t));
}

static int await_greeting(int socket)
{
    struct deputy_head greeting;

    return set_timeouts(socket) ? -1 : deputy_read(socket, TIMEOUTS, &greeting, NULL, NULL);
}

static void disconnect(void *value)
{
    (void)close((int)(intptr_t)value - 1); /* no order is under way */
}

int deputy_attach(int socket, pid_t pid, struct err *err)
{
    if (await_greeting(socket) || pthread_key_create(&connection, disconnect)) {
        (void)close(socket); /* nothing was sent */
        spawn_kill(pid);
        return err_set(err, ERR_IO, DEPUTY_NAME " does not start");
    }
    door = socket;
    deputy = pid;
    return 0;
}

/* The descriptor stays open, because other threads may still use it. */
void deputy_stop(void)
{
    if (deputy && !atomic_exchange(&is_stopped, true))
        spawn_kill(deputy); /* it has no state */
}

pid_t deputy_pid(void)
{
    return deputy;
}

int deputy_end_fd(void)
{
    return door;
}

/* A deputy that hangs would keep the socket that owns the redirects. */
_Noreturn static void exit_because(const char *reason)
{
    log_error(DEPUTY_NAME " (process %d) %s, so the agent ends: guarded ports stay closed until it "
                          "is started again",
              deputy, reason);
    (void)kill(deputy, SIGKILL); /* it may have ended */
    _exit(1);
}

_Noreturn void deputy_exit_without(void)
{
    exit_because("has ended");
}

/* Return -1 after a failure that leaves the deputy and the connection usable. */
static int check_failure(void)
{
    if (!is_stopped && (errno == EPIPE || errno == EAGAIN))
        exit_because(errno == EPIPE ? "has ended" : "does not answer");
    return -1;
}

/* ---- orders ---- */

/* The deputy closes a connection for which it has no thread or no descriptor. */
static int connect_thread(void)
{
    int pair[2] = {(int)(intptr_t)pthread_getspecific(connection) - 1, -1}, error = 0;
    struct err ignored; /* errno is kept */

    if (pair[0] >= 0)
        return pair[0];
    if (unix_pair(SOCK_SEQPACKET, pair, &ignored))
        return -1;
    if (send_packet(door, TIMEOUTS, STR("+"), pair[1]))
        error = errno;
    (void)close(pair[1]); /* only a copy */
    if (!error && await_greeting(pair[0]))
        error = errno == EPIPE ? ENOMEM : errno;
    if (!error)
        error = pthread_setspecific(connection, (void *)(intptr_t)(pair[0] + 1));
    if (!error)
        return pair[0];
    (void)close(pair[0]); /* nothing was sent */
    return fail(error);
}

static int exchange(struct deputy_head head, int fd, struct str body, struct buf *reply,
                    int *reply_fd)
{
    const unsigned timeouts = head.order == DEPUTY_RELEASE ? RELEASE_TIMEOUTS : TIMEOUTS;
    const int socket = connect_thread();

    if (socket < 0 || deputy_write(socket, timeouts, head, body, fd) ||
        deputy_read(socket, timeouts, &head, reply, reply_fd))
        return check_failure();
    return head.number < 0 ? fail(-head.number) : head.number;
}

int deputy_call(enum deputy_order order, int fd, int number, struct str body, struct buf *reply)
{
    return exchange((struct deputy_head){.order = order, .number = number}, fd, body, reply, NULL);
}

int deputy_open_socket(void)
{
    int fd = -1;

    if (exchange((struct deputy_head){.order = DEPUTY_OPEN}, -1, STR_NONE, NULL, &fd) < 0)
        return -1;
    return fd < 0 ? fail(EMFILE) : fd;
}

int deputy_getsockopt(int fd, int level, int name, void *value, size_t size)
{
    struct deputy_option o = {.level = level, .name = name, .size = (uint32_t)size};
    struct buf reply;
    int rc, error;

    if (!deputy)
        return getsockopt(fd, level, name, value, &(socklen_t){(socklen_t)size});
    memcpy(o.begin, value, MIN(size, sizeof(o.begin)));
    buf_init(&reply, size);
    rc = deputy_call(DEPUTY_OPTION, fd, 0, (struct str){(const char *)&o, sizeof(o)}, &reply);
    error = errno;
    if (rc == 0 && reply.n > 0)
        memcpy(value, reply.p, reply.n);
    buf_done(&reply);
    return rc ? fail(error) : 0;
}

int deputy_force_buffer(int fd, int bytes)
{
    if (deputy)
        return deputy_call(DEPUTY_BUFFER, fd, bytes, STR_NONE, NULL);
    return setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &bytes, sizeof(bytes));
}
