#include "cmd/server/peers/channel.h"

#include <netinet/in.h>
#include <netinet/tcp.h>

#include "cmd/server/peers/peers.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/sync.h"

#define JUMBO_BYTES   9000u
#define MESSAGE_BYTES ((size_t)PEERS_BODY_BYTES + ENVELOPE_HEAD_BYTES + 1)

static void fail(struct channel *c, const char *why)
{
    channel_close(c);
    c->ops->on_broken(c, why);
}

static void take_message(struct channel *c, size_t size)
{
    char *text = mem_alloc(size);
    struct envelope e;
    struct arena a;
    struct err err;

    bytes_drop(&c->in, SYNC_HEAD_BYTES);
    (void)bytes_copy_out(&c->in, 0, text, size);
    bytes_drop(&c->in, size);
    arena_init(&a);
    if (envelope_read((struct str){text, size}, &a, &e, &err))
        fail(c, err.text);
    else
        c->ops->on_message(c, node_text(e.head, "type"), &e);
    arena_done(&a);
    mem_free(text);
}

static void take_messages(struct channel *c)
{
    char head[SYNC_HEAD_BYTES];

    while (c->is_open && bytes_copy_out(&c->in, 0, head, sizeof(head)) == sizeof(head)) {
        size_t size = sync_frame_size(head);

        if (size > MESSAGE_BYTES)
            fail(c, "its message is too long");
        else if (c->in.n - sizeof(head) < size)
            return;
        else
            take_message(c, size);
    }
}

static void run(struct task *t, unsigned notes)
{
    struct channel *c = CONTAINER(t, struct channel, task);
    size_t n = 0;
    enum io_step step = io_read(&c->io, &c->in, LIMIT_TURN_BYTES, &n);

    (void)notes;
    if (n)
        c->silent_ticks = 0;
    take_messages(c);
    if (!c->is_open)
        return;
    if (io_pending(&c->io) > 2 * MESSAGE_BYTES)
        fail(c, "it does not read");
    else if (step == IO_OK)
        task_wake(&c->task, IO_NOTE_READ); /* the others first */
    else if (step != IO_AGAIN)
        fail(c, step == IO_EOF ? "it closed the connection" : "the connection broke");
}

void channel_open(struct channel *c, struct loop *l, const struct channel_ops *ops)
{
    *c = (struct channel){.ops = ops, .is_open = true};
    bytes_init(&c->in);
    task_init(&c->task, l, run);
    task_wake(&c->task, IO_NOTE_READ);
}

void channel_close(struct channel *c)
{
    if (!c->is_open)
        return;
    c->is_open = false;
    io_close(&c->io);
    bytes_done(&c->in);
    task_forget(&c->task);
}

struct json_writer channel_begin(struct buf *out, const char *type)
{
    struct json_writer w = envelope_begin(out, ENVELOPE_HEAD_BYTES);

    json_cstr(&w, "type", type);
    return w;
}

void channel_send(struct channel *c, struct json_writer *w, struct str body)
{
    char size[SYNC_HEAD_BYTES];

    envelope_end(w, STR_NONE);
    for (size_t i = 0; i < sizeof(size); i++)
        size[i] = (char)((w->out->n + body.n) >> (8 * (sizeof(size) - 1 - i)));
    if (c->is_open) { /* a dead connection shows at the next read */
        (void)io_write_str(&c->io, (struct str){size, sizeof(size)});
        (void)io_write_str(&c->io, buf_str(w->out));
        (void)io_write_str(&c->io, body);
    }
    buf_done(w->out);
}

struct str channel_padding(const struct channel *c)
{
    static const char zeros[JUMBO_BYTES];
    int bytes = 0;
    socklen_t size = sizeof(bytes);

    if (!c->is_open || getsockopt(c->io.watch.fd, IPPROTO_TCP, TCP_MAXSEG, &bytes, &size))
        return STR_NONE;
    return (struct str){zeros, MIN((size_t)bytes, sizeof(zeros))};
}
