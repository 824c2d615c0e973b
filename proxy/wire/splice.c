#include "proxy/wire/splice.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "proxy/wire/io_parts.h"

static bool is_plain_socket(const struct io *io)
{
    return io->watch.fd >= 0 && !io->tls && !io->stream && !io->connecting && !io->failed &&
           !io->write_error && !io->mute;
}

static bool open_pipe(struct splice_pipe *p)
{
    if (p->is_open)
        return true;
    p->is_open = pipe2(p->fds, O_CLOEXEC | O_NONBLOCK) == 0;
    if (p->is_open) /* otherwise it takes 64 KiB */
        (void)fcntl(p->fds[0], F_SETPIPE_SZ, LIMIT_TURN_BYTES);
    return p->is_open;
}

void splice_close(struct splice_pipe *p)
{
    if (!p->is_open)
        return;
    (void)close(p->fds[0]);
    (void)close(p->fds[1]);
    p->is_open = false;
}

/* A socket reports its error only once, so the io must be told. */
static bool is_socket_error(int error)
{
    return error != EAGAIN && error != EINTR && error != ENOMEM && error != EINVAL &&
           error != ENOSYS && error != EPERM;
}

/* No byte may stay in the pipe, for the next connection would get it. */
static void keep_pending(struct splice_pipe *p, struct io *to, size_t left)
{
    char *scratch = loop_scratch(to->pump.loop);

    while (left > 0) {
        ssize_t n = read(p->fds[0], scratch, MIN(left, (size_t)LOOP_SCRATCH_BYTES));

        if (n <= 0) {
            splice_close(p);
            io_fail(to, EIO);
            return;
        }
        (void)io_write_str(to, (struct str){scratch, (size_t)n}); /* a dead io drops it */
        left -= (size_t)n;
    }
}

size_t splice_move(struct splice_pipe *p, struct io *from, struct io *to, size_t max)
{
    ssize_t got, sent;

    if (!is_plain_socket(from) || !is_plain_socket(to) || from->eof_in || io_pending(to) > 0 ||
        to->shutdown_wanted || to->eof_sent || !open_pipe(p))
        return 0;
    got = splice(from->watch.fd, NULL, p->fds[1], NULL, max, SPLICE_F_NONBLOCK);
    if (got < 0 && is_socket_error(errno))
        io_fail(from, errno);
    if (got <= 0)
        return 0;
    sent = splice(p->fds[0], NULL, to->watch.fd, NULL, (size_t)got, SPLICE_F_NONBLOCK);
    if (sent < 0 && is_socket_error(errno))
        io_fail_output(to, errno);
    sent = MAX(sent, (ssize_t)0);
    from->bytes_in += (uint64_t)got;
    to->bytes_out += (uint64_t)sent;
    keep_pending(p, to, (size_t)(got - sent));
    return (size_t)got;
}
