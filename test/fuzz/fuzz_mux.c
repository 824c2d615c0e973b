/* The frames of a multiplexed connection. The first byte chooses: bit 0, we are the client and have
 * opened streams; bit 1, streams are not read; the rest, the size of the pieces that arrive.
 */
#include <stdint.h>
#include <stdlib.h>

#include "proxy/wire/mux.h"

#define STREAMS 8u

static struct {
    struct mux *mux;
    struct task task;
    struct io streams[STREAMS], peer;
    size_t count;
    bool is_deaf;
} w;

/* Each stream echoes, and the peer reads everything. */
static void run(struct task *t, unsigned notes)
{
    struct bytes in = {0};
    size_t n;

    (void)t, (void)notes;
    for (size_t i = 0; i < w.count && !w.is_deaf; i++) {
        if (io_read(&w.streams[i], &in, MUX_WINDOW, &n) == IO_EOF)
            io_shutdown(&w.streams[i]);
        if (n > 0)
            (void)io_write(&w.streams[i], &in);
    }
    (void)io_read(&w.peer, &in, SIZE_MAX, &n);
    bytes_done(&in);
}

static void on_open(void *owner, uint32_t id)
{
    (void)owner;
    if (w.count < STREAMS)
        mux_accept(w.mux, id, &w.streams[w.count++], &w.task, 0);
}

static void on_join(void *owner, struct mux_socket socket, const struct mux_name *of, uint32_t id)
{
    (void)owner, (void)socket, (void)of, (void)id;
    abort(); /* a pair has no socket */
}

static void on_traffic(void *owner, struct mux_traffic traffic)
{
    (void)owner, (void)traffic;
}

static void on_change(void *owner)
{
    (void)owner;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct mux_ops ops = {
        .on_open = on_open, .on_join = on_join, .on_traffic = on_traffic, .on_change = on_change};
    struct bytes first = {0};
    struct err err;
    struct loop *loop = size > 0 ? loop_new(&err) : NULL;
    struct io io;

    if (!loop)
        return 0;
    w.count = 0;
    w.is_deaf = data[0] & 2;
    task_init(&w.task, loop, run);
    io_pair(&io, &w.task, 0, &w.peer, &w.task, 0);
    w.mux = data[0] & 1 ? mux_client_new(&io, &ops, NULL)
                        : mux_server_new(&io, &first, &(struct mux_name){{0}}, &ops, NULL);
    while ((data[0] & 1) && w.count < STREAMS)
        mux_open(w.mux, &w.streams[w.count++], &w.task, 0);
    for (size_t at = 1, piece = (size_t)(data[0] >> 2) + 1; at < size; at += piece) {
        (void)io_write_str(&w.peer, (struct str){(const char *)data + at, MIN(piece, size - at)});
        loop_turn(loop, 0);
    }
    io_shutdown(&w.peer);
    for (int i = 0; i < 6; i++)
        loop_turn(loop, 0);
    if (!mux_is_over(w.mux))
        abort();
    mux_close(w.mux);
    for (size_t i = 0; i < w.count; i++)
        io_close(&w.streams[i]);
    io_close(&w.peer);
    task_forget(&w.task);
    loop_turn(loop, 0);
    if (loop_timers(loop) != 0 || bytes_pool_live() != 0)
        abort();
    loop_free(loop);
    return 0;
}
