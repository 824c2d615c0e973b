/* The fuzzer's end of a stream socket. It never blocks, so it can send more than a socket holds to
 * code that runs on the same thread. One that is zeroed is closed. */
#pragma once

#include "test/fuzz/fuzz.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"

struct remote {
    bool is_open, has_ended;
    int fd;
    struct buf in, out;
    size_t sent_bytes; /* of `out` */
};

static inline void remote_close(struct remote *r)
{
    if (!r->is_open)
        return;
    close(r->fd);
    buf_done(&r->in);
    buf_done(&r->out);
    *r = (struct remote){0};
}

/* It replaces the former connection. */
static inline void remote_open(struct remote *r, int fd)
{
    CHECK(fd >= 0);
    remote_close(r);
    *r = (struct remote){.is_open = true, .fd = fd};
    buf_init(&r->in, SIZE_MAX);
    buf_init(&r->out, SIZE_MAX);
}

static inline bool remote_is_up(const struct remote *r)
{
    return r->is_open && !r->has_ended;
}

static inline void remote_send(struct remote *r, struct str bytes)
{
    if (remote_is_up(r))
        buf_add(&r->out, bytes);
}

/* Write and read what is possible. Returns false if nothing was. */
static inline bool remote_transfer(struct remote *r)
{
    static char bytes[1 << 16];
    ssize_t sent = 0, got;

    if (!remote_is_up(r))
        return false;
    if (r->sent_bytes < r->out.n)
        sent = send(r->fd, r->out.p + r->sent_bytes, r->out.n - r->sent_bytes,
                    MSG_DONTWAIT | MSG_NOSIGNAL);
    r->sent_bytes += (size_t)MAX(sent, 0);
    got = recv(r->fd, bytes, sizeof(bytes), MSG_DONTWAIT);
    r->has_ended = got == 0 || (got < 0 && errno != EAGAIN);
    if (got > 0)
        buf_add(&r->in, (struct str){bytes, (size_t)got});
    return sent > 0 || got > 0 || r->has_ended;
}

static inline struct str remote_take(struct remote *r, size_t n, struct arena *a)
{
    const struct str text = arena_str(a, str_sub(buf_str(&r->in), 0, n));

    if (text.n > 0)
        buf_remove(&r->in, 0, text.n);
    return text;
}

/* Take the head of an HTTP/1 message, if all of it has arrived. */
static inline bool remote_take_head(struct remote *r, struct arena *a, struct str *out)
{
    size_t at;

    if (!str_find(buf_str(&r->in), STR("\r\n\r\n"), &at))
        return false;
    *out = remote_take(r, at + 4, a);
    return true;
}

/* A frame is a message behind its length, which has four bytes in big endian. */
static inline void remote_send_frame(struct remote *r, struct str message)
{
    const char head[] = {(char)(message.n >> 24), (char)(message.n >> 16), (char)(message.n >> 8),
                         (char)message.n};

    remote_send(r, (struct str){head, sizeof(head)});
    remote_send(r, message);
}

static inline bool remote_take_frame(struct remote *r, struct arena *a, struct str *out)
{
    struct str rest = buf_str(&r->in);
    const size_t n = fuzz_number(&rest, 4);

    if (r->in.n < 4 + n)
        return false;
    *out = str_sub(remote_take(r, 4 + n, a), 4, n);
    return true;
}
