#include "mesh/os/dial.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/half_open.h"
#include "mesh/os/local_address.h"
#include "mesh/os/loop.h"
#include "mesh/os/port_bind.h"

enum { NOTE_NEXT = BIT(DIAL_ADDRS_MAX) }; /* the bits below are of the addresses */

struct dial {
    struct loop *loop;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct addr addrs[DIAL_ADDRS_MAX];
    struct watch watches[DIAL_ADDRS_MAX];
    size_t count, tried, failed;
    uint32_t mark;
    bool is_half_open;
    int error; /* of the last that failed */
    struct addr culprit;
    dial_fn *done;
    void *arg;
};

static void reap_dial(struct reap *r)
{
    mem_free(CONTAINER(r, struct dial, reap));
}

void dial_cancel(struct dial *d)
{
    for (size_t i = 0; i < d->tried; i++)
        watch_close(&d->watches[i]);
    timer_stop(&d->timer);
    task_forget(&d->task);
    loop_reap(d->loop, &d->reap, reap_dial);
}

static void note_failure(struct dial *d, size_t i, int error)
{
    watch_close(&d->watches[i]);
    d->error = error;
    d->culprit = d->addrs[i];
    d->failed++;
}

/* -1 with errno, or a connection under way. */
static int start_connect(const struct dial *d, const struct addr *to)
{
    struct sockaddr_storage raw;
    socklen_t size = addr_to_sockaddr(to, &raw);
    int fd = port_open_outgoing(to->family, d->mark), on = 1, saved;

    if (fd < 0)
        return -1;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on)); /* only a matter of speed */
    if (d->is_half_open)
        half_open_prepare(fd);
    local_address_prefer_stable(fd, to); /* a server takes the source for the host's address */
    if (connect(fd, (struct sockaddr *)&raw, size) == 0 || errno == EINPROGRESS)
        return fd;
    saved = errno;
    (void)close(fd);
    errno = saved;
    return -1;
}

/* Start the next attempt that does not fail at once. */
static void try_next(struct dial *d)
{
    while (d->tried < d->count) {
        size_t i = d->tried++;
        int fd = start_connect(d, &d->addrs[i]), error = errno;

        watch_init(&d->watches[i], &d->task, fd, BIT(i), BIT(i));
        if (fd < 0) {
            note_failure(d, i, error);
            continue;
        }
        watch_want(&d->watches[i], false, true);
        if (d->tried < d->count)
            timer_in(&d->timer, DIAL_NEXT_MS);
        return;
    }
}

/* Returns 0 if connected, EINPROGRESS, or an error number. */
static int connect_status(int fd)
{
    struct sockaddr_storage peer;
    socklen_t size = sizeof(int), peer_size = sizeof(peer);
    int error = 0;

    if (getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &size) < 0)
        return errno;
    if (error)
        return error;
    if (getpeername(fd, (struct sockaddr *)&peer, &peer_size) == 0)
        return 0;
    return errno == ENOTCONN ? EINPROGRESS : errno;
}

static void finish(struct dial *d, int fd, const struct addr *to)
{
    struct addr at = *to;
    dial_fn *done = d->done;
    char text[ADDR_TEXT_MAX];
    struct err err;

    errno = d->error;
    if (fd < 0)
        (void)err_errno(&err, ERR_IO, "cannot connect to %s", addr_format(to, text));
    dial_cancel(d); /* the memory stays until the end of the turn */
    errno = d->error;
    done(d->arg, fd, &at, fd < 0 ? &err : NULL);
}

/* Look at the attempts that have a bit in `notes`. Returns true if the dial has finished. */
static bool finish_if_connected(struct dial *d, unsigned notes)
{
    for (size_t i = 0; i < d->tried; i++) {
        int error;

        if (!(notes & BIT(i)) || d->watches[i].fd < 0)
            continue;
        error = connect_status(d->watches[i].fd);
        if (error == 0) {
            finish(d, watch_detach(&d->watches[i]), &d->addrs[i]);
            return true;
        }
        if (error != EINPROGRESS)
            note_failure(d, i, error);
    }
    return false;
}

static void run(struct task *t, unsigned notes)
{
    struct dial *d = CONTAINER(t, struct dial, task);
    size_t failed = d->failed;

    if (finish_if_connected(d, notes))
        return;
    while (d->failed > failed || (notes & NOTE_NEXT)) {
        try_next(d);
        failed = d->failed;
        notes = 0;
        /* This host has answered by now, and the next turn may come after the delayed ACK. */
        if (d->is_half_open && finish_if_connected(d, NOTE_NEXT - 1))
            return;
    }
    if (d->failed == d->count)
        finish(d, -1, &d->culprit);
}

struct dial *dial_start(struct loop *l, const struct addr *addrs, size_t count, uint32_t mark,
                        dial_fn *done, void *arg)
{
    struct dial *d = MEM_NEW(struct dial);

    d->loop = l;
    d->count = MIN(count, DIAL_ADDRS_MAX);
    memcpy(d->addrs, addrs, d->count * sizeof(*addrs));
    d->mark = mark;
    d->done = done;
    d->arg = arg;
    task_init(&d->task, l, run);
    timer_init(&d->timer, &d->task, NOTE_NEXT);
    task_wake(&d->task, NOTE_NEXT);
    return d;
}

struct dial *dial_half_open(struct loop *l, const struct addr *addrs, size_t count, uint32_t mark,
                            dial_fn *done, void *arg)
{
    struct dial *d = dial_start(l, addrs, count, mark, done, arg);

    d->is_half_open = true;
    return d;
}
