/* What io.c and the files of a multiplexed connection share; others include proxy/wire/mux.h.
 *
 * Flow:      mux.c reads and writes frames; mux_stream.c is the side of a stream that its io sees.
 * Format:    the ALPN protocols are weft-mux-tcp and weft-mux-http/1.1. After the handshake the
 *            client sends its labels (mesh/snapshot/peer_labels.h), and frames follow in both
 *            directions. Numbers are in network byte order. Each direction of a stream starts with
 *            credit for MUX_WINDOW bytes. A MUX_CLOSE without a preceding MUX_END is a reset. The
 *            server sends MUX_MOVED first; data on the joined connection has no frames.
 * Ids:       the client chooses them. The low byte is a slot, which is free again when both
 *            directions have ended or moved, or after MUX_CLOSE. Frames for an unknown id are
 *            ignored.
 * Greeting:  the client's first frame is a MUX_CREDIT for stream 0 with MUX_VERSION, the number of
 *            the server's workers and two zeros, and the server answers likewise. A peer that has
 *            greeted accepts credit up to MUX_WINDOW_MAX. A later MUX_CREDIT for stream 0 limits
 *            the uncredited bytes of each stream, or with 0 lifts that limit.
 */
#pragma once

#include "proxy/wire/io_parts.h"
#include "proxy/wire/mux.h"
#include "proxy/wire/window.h"

#define MUX_HEADER_BYTES 8u /* type, zero, length in two bytes, id in four */
#define MUX_DATA_MAX     16384u
#define MUX_VERSION      1u /* in the greeting */

enum mux_frame {
    MUX_DATA,
    MUX_OPEN,   /* from the client */
    MUX_ACCEPT, /* from the server, with its struct mux_name */
    MUX_CREDIT, /* four bytes: so many more may be sent */
    MUX_END,    /* no more data in this direction */
    MUX_CLOSE,  /* the stream is gone, or was refused */
    MUX_RETIRE, /* no further streams; with the id of a stream, the client is to move it */
    MUX_JOIN,   /* the only frame of a connection for a bulk stream, with a struct mux_name */
    MUX_MOVED,  /* further data comes on that connection */
    MUX_FRAMES
};

struct mux_stream {
    struct mux *mux; /* NULL once that has ended */
    struct io *io;
    struct list_node link;  /* in mux->streams */
    struct list_node queue; /* in mux->ready or mux->ending */
    struct bytes in;
    struct mux_socket joined; /* client: waits for MUX_MOVED */
    uint32_t id;
    uint32_t credit;   /* bytes that may be sent */
    uint32_t taken;    /* bytes that were read since the last MUX_CREDIT */
    uint32_t unread;   /* bytes that were sent and not credited */
    uint64_t wire_end; /* of its last data, in the connection's bytes_out; 0: acknowledged */
    int64_t asked_ms;  /* when the server asked for its move; 0: never */
    struct mux_stream *next_in_batch;
    struct window window; /* of its input */
    uint32_t bulk;        /* bytes in long frames, up to MUX_BULK_BYTES */
    int error;            /* not 0: the other end is gone */
    bool has_slot;
    bool end_in, end_out, moved_in, moved_out;
};

struct mux {
    struct io io;
    struct task task;
    struct timer timer; /* for the peer to close */
    struct flush flush;
    struct reap reap;
    const struct mux_ops *ops;
    void *owner;
    struct bytes in;      /* an incomplete frame */
    struct bytes control; /* frames other than data and ends, which they precede */
    struct mux_stream **slots;
    size_t slot_count, used;
    struct list_node streams; /* also those without a slot */
    struct list_node ready;   /* with something to send */
    struct list_node ending;  /* whose MUX_END has not reached the socket */
    struct mux_name name;
    struct window_group windows;
    uint32_t serial;              /* of the last stream */
    uint32_t limit_in, limit_out; /* of the unread bytes of each stream; 0: only its window */
    uint64_t acknowledged;        /* of io.bytes_out, at the last look */
    uint8_t peer_version, workers;
    const char *fault;
    bool is_server, has_heard, has_opened, is_retired, is_over;
};

/* ---- mux.c ---- */

void mux_send(struct mux *m, enum mux_frame type, uint32_t id, const void *payload, size_t n);
void mux_release(struct mux_stream *s); /* frees its slot */
void mux_schedule(struct mux_stream *s);

/* ---- mux_stream.c ---- */

struct mux_stream *mux_stream_new(struct mux *m, uint32_t id, struct io *io, struct task *task,
                                  unsigned note_shift);
void mux_stream_fail(struct mux_stream *s, int error);
void mux_stream_move(struct mux_stream *s, struct mux_socket socket);
void mux_stream_give_credit(struct mux_stream *s); /* if enough has been read */
/* For io.c. After mux_stream_read the io may have no stream any more. */
enum io_step mux_stream_read(struct mux_stream *s, struct bytes *into, size_t max, size_t *n);
bool mux_stream_is_readable(const struct mux_stream *s);
void mux_stream_write(struct mux_stream *s);
void mux_stream_close(struct mux_stream *s);
size_t mux_stream_unconfirmed(struct mux_stream *s);

/* ---- io.c ---- */

/* Gives an io without a descriptor this connection, for its output at first. */
void io_attach(struct io *io, struct mux_socket socket);
/* Takes the connection of an io that has nothing buffered, or gives fd -1. The io is closed. */
struct mux_socket io_detach(struct io *io);
