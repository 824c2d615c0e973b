/* The frames of a multiplexed connection.
 *
 * A stream has a slot until both of its directions have ended or moved, or until either side closes
 * it. The client reuses a slot only after it has sent the frame that frees it at the server. Frames
 * for a stream that is gone are ignored, which the serial number in the id makes safe.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/wire/budget.h"
#include "proxy/wire/mux_parts.h"
#include "proxy/wire/path.h"

enum { N_TIMER = 1 << IO_NOTE_BITS, N_GO = 2 << IO_NOTE_BITS };

#define READ_BYTES  (64u << 10)
#define BATCH_BYTES (64u << 10) /* framed before a write */
#define LONG_FRAME  (8u << 10)
#define CONTROL_MAX (1u << 20) /* waiting for a peer that does not read */
#define IN_BATCH    UINT64_MAX /* as wire_end */

/* ---- slots ---- */

static struct mux_stream *find(const struct mux *m, uint32_t id)
{
    size_t slot = id % MUX_STREAMS;
    struct mux_stream *s = slot < m->slot_count ? m->slots[slot] : NULL;

    return s && s->id == id ? s : NULL;
}

static bool is_taken(const struct mux *m, size_t slot)
{
    return slot < m->slot_count && m->slots[slot];
}

static void place(struct mux *m, struct mux_stream *s)
{
    size_t slot = s->id % MUX_STREAMS;

    if (slot >= m->slot_count) {
        size_t count = MIN(2 * slot + 2, (size_t)MUX_STREAMS);
        struct mux_stream **slots = mem_array(count, sizeof(*slots));

        for (size_t i = 0; i < m->slot_count; i++)
            slots[i] = m->slots[i];
        mem_free(m->slots);
        m->slots = slots;
        m->slot_count = count;
    }
    m->slots[slot] = s;
    m->used++;
    s->has_slot = true;
}

void mux_release(struct mux_stream *s)
{
    struct mux *m = s->mux;

    if (!s->has_slot)
        return;
    s->has_slot = false;
    m->slots[s->id % MUX_STREAMS] = NULL;
    if (--m->used > 0 || m->is_over)
        return;
    if (m->is_retired)
        task_wake(&m->task, N_GO);
    m->ops->on_change(m->owner);
}

static void release_if_done(struct mux_stream *s)
{
    if ((s->end_in || s->moved_in) && (s->end_out || s->moved_out))
        mux_release(s);
}

static void report_traffic(struct mux *m, struct mux_stream *s, size_t n)
{
    struct mux_traffic t = {.id = s->id};

    if (m->is_server || s->joined.fd >= 0 || s->moved_out)
        return;
    if (n >= LONG_FRAME && s->bulk < MUX_BULK_BYTES)
        t.long_bytes = (uint32_t)n;
    s->bulk += t.long_bytes;
    t.is_bulk = s->bulk >= MUX_BULK_BYTES;
    m->ops->on_traffic(m->owner, t);
}

/* ---- the end ---- */

static void end(struct mux *m, int error)
{
    if (m->is_over)
        return;
    m->is_over = true;
    m->acknowledged = io_acknowledged(&m->io);
    while (!list_is_empty(&m->streams)) {
        struct mux_stream *s = CONTAINER(m->streams.next, struct mux_stream, link);

        mux_stream_fail(s, error);
        if (s->wire_end <= m->acknowledged)
            s->wire_end = 0;
        list_remove(&s->link);
        s->mux = NULL;
    }
    io_want_read(&m->io, false);
    timer_stop(&m->timer);
    flush_forget(&m->flush);
    m->ops->on_change(m->owner);
}

static void refuse(struct mux *m, const char *fault)
{
    m->fault = fault;
    end(m, EPROTO);
}

/* ---- output ---- */

static void put_header(struct bytes *to, enum mux_frame type, uint32_t id, size_t n)
{
    uint8_t h[MUX_HEADER_BYTES] = {(uint8_t)type, 0, (uint8_t)(n >> 8), (uint8_t)n};

    id = htonl(id);
    memcpy(h + 4, &id, sizeof(id));
    bytes_append(to, (struct str){(const char *)h, sizeof(h)});
}

void mux_send(struct mux *m, enum mux_frame type, uint32_t id, const void *payload, size_t n)
{
    put_header(&m->control, type, id, n);
    bytes_append(&m->control, (struct str){payload, n});
    loop_flush(m->task.loop, &m->flush);
}

/* The greeting is credit for stream 0. A server only answers one: the connection of a MUX_JOIN must
 * carry no frame. */
static void greet(struct mux *m)
{
    uint8_t greeting[sizeof(uint32_t)] = {MUX_VERSION, m->workers};

    mux_send(m, MUX_CREDIT, 0, greeting, sizeof(greeting));
}

/* Later credit for stream 0 limits the unread bytes of each stream. */
static void tell_limit(struct mux *m)
{
    uint32_t limit = budget_is_tight() ? BUDGET_TIGHT_BYTES : 0, payload = htonl(limit);

    if (limit == m->limit_in || m->peer_version == 0)
        return;
    m->limit_in = limit;
    mux_send(m, MUX_CREDIT, 0, &payload, sizeof(payload));
    for (struct list_node *at = m->streams.next; at != &m->streams; at = at->next)
        mux_stream_give_credit(CONTAINER(at, struct mux_stream, link));
}

static uint32_t allowance(const struct mux_stream *s)
{
    uint32_t limit = s->mux->limit_out;

    return limit ? MIN(s->credit, limit - MIN(limit, s->unread)) : s->credit;
}

static bool can_send(const struct mux_stream *s)
{
    const struct io *io = s->io;

    if (!s->has_slot || s->end_out || s->moved_out || io->connecting)
        return false;
    return io->out.n > 0 ? allowance(s) > 0 : io->shutdown_wanted;
}

void mux_schedule(struct mux_stream *s)
{
    if (!list_is_empty(&s->queue) || !can_send(s))
        return;
    list_push(&s->mux->ready, &s->queue);
    loop_flush(s->mux->task.loop, &s->mux->flush);
}

/* One frame of data, and the end if that was the last. */
static void put_stream(struct mux *m, struct mux_stream *s, struct bytes *to)
{
    struct io *io = s->io;
    size_t n = MIN(MIN(io->out.n, (size_t)allowance(s)), (size_t)MUX_DATA_MAX);

    if (n > 0) {
        put_header(to, MUX_DATA, s->id, n);
        bytes_move(to, &io->out, n);
        s->credit -= (uint32_t)n;
        s->unread += (uint32_t)n;
        io->bytes_out += n;
        io_note_room(io);
        report_traffic(m, s, n);
    }
    if (io->out.n > 0) {
        if (allowance(s) > 0)
            list_push(&m->ready, &s->queue);
        return;
    }
    bytes_done(&io->out); /* an empty tail would hold a slice */
    if (!io->shutdown_wanted)
        return;
    put_header(to, MUX_END, s->id, 0);
    s->end_out = true;
    list_push(&m->ending, &s->queue);
    release_if_done(s);
}

/* The owner of a stream may exit once it is shut, so its end must have reached the kernel. */
static void confirm_ends(struct mux *m)
{
    while (!list_is_empty(&m->ending)) {
        struct mux_stream *s = CONTAINER(m->ending.next, struct mux_stream, queue);

        list_remove(&s->queue);
        s->io->shutdown_wanted = false;
        s->io->eof_sent = true;
        io_note(s->io, IO_NOTE_WRITE);
    }
}

/* Data waits in its stream until the socket has taken all earlier frames, so streams take turns. */
static void write_frames(struct flush *f)
{
    struct mux *m = CONTAINER(f, struct mux, flush);
    struct bytes batch = m->control;
    struct mux_stream *written = NULL;
    bool has_room = io_pending(&m->io) == 0;

    bytes_init(&m->control);
    if (has_room)
        confirm_ends(m);
    while (has_room && batch.n < BATCH_BYTES && !list_is_empty(&m->ready)) {
        struct mux_stream *s = CONTAINER(m->ready.next, struct mux_stream, queue);

        list_remove(&s->queue);
        if (s->io->out.n > 0 && s->wire_end != IN_BATCH) {
            s->wire_end = IN_BATCH;
            s->next_in_batch = written;
            written = s;
        }
        put_stream(m, s, &batch);
    }
    if (batch.n > 0 && io_write(&m->io, &batch) == IO_OK)
        io_push(&m->io);
    bytes_done(&batch);
    if (m->io.failed || m->io.write_error) /* the task is noted */
        return;
    for (; written; written = written->next_in_batch)
        written->wire_end = m->io.data_end;
    m->io.notes_empty = io_pending(&m->io) > 0;
    if (io_pending(&m->io) > CONTROL_MAX)
        refuse(m, "it does not read");
    if (m->io.notes_empty)
        return;
    confirm_ends(m);
    if (!list_is_empty(&m->ready))
        loop_flush(m->task.loop, &m->flush);
}

/* ---- input ---- */

static void take_data(struct mux *m, struct mux_stream *s, size_t n)
{
    if (s->end_in || s->moved_in || s->io->connecting) {
        refuse(m, "data on a stream that is not open");
        return;
    }
    if (s->in.n + s->taken + n > s->window.size) {
        refuse(m, "data beyond the window");
        return;
    }
    report_traffic(m, s, n);
    io_note(s->io, IO_NOTE_READ);
    if (s->in.n == 0 || n >= LONG_FRAME) {
        bytes_move(&s->in, &m->in, n);
        return;
    }
    while (n > 0) { /* copied, or each short frame of a stalled stream would hold a slice */
        struct str run = bytes_front(&m->in);

        run.n = MIN(run.n, n);
        bytes_append(&s->in, run);
        bytes_drop(&m->in, run.n);
        n -= run.n;
    }
}

static void take_open(struct mux *m, uint32_t id)
{
    if (is_taken(m, id % MUX_STREAMS)) {
        refuse(m, "a stream in a slot that is in use");
        return;
    }
    if (!m->is_retired)
        m->ops->on_open(m->owner, id);
    if (!m->has_opened)
        path_limit_unsent(&m->io); /* only now: after MUX_JOIN it would be an ordinary connection */
    m->has_opened = true;
    if (!find(m, id))
        mux_send(m, MUX_CLOSE, id, NULL, 0);
}

static void take_join(struct mux *m, uint32_t id, const uint8_t *payload)
{
    struct mux_socket socket;
    struct mux_name name = {0};

    if (m->has_opened || m->peer_version > 0 || m->in.n > 0) {
        refuse(m, "a request to join among other frames");
        return;
    }
    memcpy(name.bytes, payload, sizeof(name.bytes));
    socket = io_detach(&m->io);
    if (socket.fd >= 0)
        m->ops->on_join(m->owner, socket, &name, id);
    end(m, EPIPE);
}

static void take_credit(struct mux *m, struct mux_stream *s, const uint8_t *payload)
{
    uint32_t credit;

    memcpy(&credit, payload, sizeof(credit));
    credit = ntohl(credit);
    if (credit > MUX_WINDOW_MAX - s->credit) {
        refuse(m, "credit beyond the window");
        return;
    }
    s->credit += credit;
    s->unread -= MIN(s->unread, credit);
    mux_schedule(s);
}

static void take_moved(struct mux *m, struct mux_stream *s)
{
    if (!s->moved_out && s->joined.fd < 0) {
        refuse(m, "a stream moved to no connection");
        return;
    }
    s->moved_in = true;
    if (!s->moved_out)
        mux_stream_move(s, s->joined);
    s->joined = (struct mux_socket){.fd = -1};
    io_note(s->io, IO_NOTE_READ);
    release_if_done(s);
}

static void take_retire(struct mux *m, struct mux_stream *s)
{
    m->is_retired = true;
    if (!s || m->is_server || s->asked_ms || s->io->connecting || s->joined.fd >= 0 || s->moved_out)
        return;
    s->asked_ms = loop_now_ms(m->task.loop);
    if (m->ops->on_move_asked)
        m->ops->on_move_asked(m->owner, s->id);
}

static void take_greeting(struct mux *m, const uint8_t *payload)
{
    m->peer_version = payload[0];
    if (m->is_server)
        greet(m);
    else
        m->workers = payload[1];
}

static void take_limit(struct mux *m, const uint8_t *payload)
{
    memcpy(&m->limit_out, payload, sizeof(m->limit_out));
    m->limit_out = ntohl(m->limit_out);
    for (struct list_node *at = m->streams.next; at != &m->streams; at = at->next)
        mux_schedule(CONTAINER(at, struct mux_stream, link));
}

static void take_control(struct mux *m, enum mux_frame type, uint32_t id, const uint8_t *payload)
{
    struct mux_stream *s = find(m, id);
    bool is_first = !m->has_heard;

    m->has_heard = true;
    if (type == MUX_CREDIT && id == 0 && is_first) {
        take_greeting(m, payload);
    } else if (type == MUX_CREDIT && id == 0 && m->peer_version > 0) {
        take_limit(m, payload);
    } else if (type == MUX_OPEN) {
        take_open(m, id);
    } else if (type == MUX_JOIN) {
        take_join(m, id, payload);
    } else if (type == MUX_RETIRE) {
        take_retire(m, s);
    } else if (!s) {
        return;
    } else if (type == MUX_CLOSE) {
        mux_stream_fail(s, ECONNRESET);
    } else if (s->io->connecting != (type == MUX_ACCEPT)) {
        refuse(m, "a stream was not accepted exactly once");
    } else if (type == MUX_ACCEPT) {
        memcpy(m->name.bytes, payload, sizeof(m->name.bytes));
        s->io->connecting = false;
        io_note(s->io, IO_NOTE_WRITE);
        mux_schedule(s);
    } else if (type == MUX_CREDIT) {
        take_credit(m, s, payload);
    } else if (type == MUX_MOVED) {
        take_moved(m, s);
    } else {
        s->end_in = true;
        io_note(s->io, IO_NOTE_READ);
        release_if_done(s);
    }
}

static bool is_allowed(const struct mux *m, unsigned type, size_t n)
{
    switch (type) {
    case MUX_DATA:
        return n > 0 && n <= MUX_DATA_MAX;
    case MUX_OPEN:
        return m->is_server && n == 0;
    case MUX_JOIN:
        return m->is_server && n == MUX_NAME_BYTES;
    case MUX_ACCEPT:
        return !m->is_server && n == MUX_NAME_BYTES;
    case MUX_CREDIT:
        return n == sizeof(uint32_t);
    default:
        return type < MUX_FRAMES && n == 0;
    }
}

static void take_frames(struct mux *m)
{
    while (!m->is_over && m->in.n >= MUX_HEADER_BYTES) {
        uint8_t h[MUX_HEADER_BYTES], payload[MUX_NAME_BYTES];
        struct mux_stream *s;
        uint32_t id;
        size_t n;

        bytes_copy_out(&m->in, 0, h, sizeof(h));
        n = (size_t)h[2] << 8 | h[3];
        memcpy(&id, h + 4, sizeof(id));
        id = ntohl(id);
        if (h[1] != 0 || !is_allowed(m, h[0], n)) {
            refuse(m, "a frame of an unknown type or length");
            return;
        }
        if (m->in.n < sizeof(h) + n)
            return;
        bytes_drop(&m->in, sizeof(h));
        s = h[0] == MUX_DATA ? find(m, id) : NULL;
        if (s) {
            take_data(m, s, n);
            continue;
        }
        bytes_copy_out(&m->in, 0, payload, MIN(n, sizeof(payload)));
        bytes_drop(&m->in, n);
        if (h[0] != MUX_DATA)
            take_control(m, (enum mux_frame)h[0], id, payload);
    }
}

static void read_frames(struct mux *m)
{
    size_t budget = LIMIT_TURN_BYTES;

    take_frames(m);
    while (!m->is_over) {
        size_t n;
        enum io_step step = io_read(&m->io, &m->in, READ_BYTES, &n);

        if (step == IO_EOF || step == IO_FAILED)
            end(m, m->io.error ? m->io.error : ECONNRESET);
        take_frames(m);
        if (step != IO_OK || !m->io.more)
            break;
        budget -= MIN(budget, n);
        if (budget == 0) {
            task_wake(&m->task, IO_NOTE_READ);
            break;
        }
    }
    if (m->in.n == 0)
        bytes_done(&m->in); /* an empty tail would hold a slice */
}

/* The socket stays open until the peer has closed it, too: a reset could overtake the last data. */
static void finish(struct mux *m)
{
    if (m->io.shutdown_wanted || m->io.eof_sent)
        return;
    (void)io_write(&m->io, &m->control); /* a failure shows at the next read */
    io_shutdown(&m->io);
    timer_in(&m->timer, LIMIT_WRITE_STALL_MS);
}

static void run(struct task *t, unsigned notes)
{
    struct mux *m = CONTAINER(t, struct mux, task);

    if (notes & N_TIMER)
        end(m, ETIMEDOUT);
    if (notes & IO_NOTE_READ)
        read_frames(m);
    if (m->is_over)
        return;
    if (m->used > 0)
        tell_limit(m);
    if (notes & IO_NOTE_ROOM)
        loop_flush(t->loop, &m->flush);
    if (m->is_retired && m->used == 0)
        finish(m);
}

/* ---- the owner ---- */

static struct mux *mux_new(struct io *io, const struct mux_ops *ops, void *owner)
{
    struct mux *m = MEM_NEW(struct mux);

    m->ops = ops;
    m->owner = owner;
    task_init(&m->task, io->pump.loop, run);
    timer_init(&m->timer, &m->task, N_TIMER);
    flush_init(&m->flush, write_frames);
    list_init(&m->streams);
    list_init(&m->ready);
    list_init(&m->ending);
    io_move(&m->io, io, &m->task, 0);
    io_want_read(&m->io, true);
    task_wake(&m->task, IO_NOTE_READ);
    return m;
}

struct mux *mux_client_new(struct io *io, const struct mux_ops *ops, void *owner)
{
    struct mux *m = mux_new(io, ops, owner);

    path_limit_unsent(&m->io);
    greet(m);
    return m;
}

struct mux *mux_server_new(struct io *io, struct bytes *first, const struct mux_name *name,
                           const struct mux_ops *ops, void *owner)
{
    struct mux *m = mux_new(io, ops, owner);

    m->is_server = true;
    m->name = *name;
    bytes_move(&m->in, first, first->n);
    bytes_done(first);
    return m;
}

static void free_mux(struct reap *r)
{
    mem_free(CONTAINER(r, struct mux, reap));
}

void mux_close(struct mux *m)
{
    if (!m)
        return;
    end(m, ECONNRESET);
    io_close(&m->io);
    task_forget(&m->task);
    flush_forget(&m->flush);
    bytes_done(&m->in);
    bytes_done(&m->control);
    mem_free(m->slots);
    loop_reap(m->task.loop, &m->reap, free_mux);
}

/* A client does not tell the server, which needs only the end of the connection. The path may be
 * down, and idle streams would then wait behind the frame until TCP has repeated it. */
void mux_retire(struct mux *m)
{
    if (m->is_retired || m->is_over)
        return;
    m->is_retired = true;
    if (m->is_server)
        mux_send(m, MUX_RETIRE, 0, NULL, 0);
    task_wake(&m->task, N_GO);
}

void mux_abandon(struct mux *m)
{
    for (size_t i = 0; i < m->slot_count; i++) {
        struct mux_stream *s = m->slots[i];

        if (s && s->io->connecting) {
            mux_send(m, MUX_CLOSE, s->id, NULL, 0);
            mux_stream_fail(s, ETIMEDOUT);
        }
    }
    mux_retire(m);
}

void mux_set_workers(struct mux *m, unsigned count)
{
    m->workers = (uint8_t)MIN(count, (unsigned)UINT8_MAX);
}

unsigned mux_workers(const struct mux *m)
{
    return m->workers;
}

size_t mux_stream_count(const struct mux *m)
{
    return m->used;
}

bool mux_has_room(const struct mux *m)
{
    return !m->is_over && !m->is_retired && m->used < MUX_STREAMS;
}

bool mux_is_empty(const struct mux *m)
{
    return m->used == 0;
}

bool mux_is_over(const struct mux *m)
{
    return m->is_over;
}

const char *mux_fault(const struct mux *m)
{
    return m->fault;
}

void mux_report_fault(const struct mux *m, const struct addr *peer)
{
    char text[ADDR_TEXT_MAX];

    if (!m->fault)
        return;
    addr_format_ip(peer, text);
    log_warn("closing the multiplexed connection with %s: %s", text, m->fault);
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_MULTIPLEXING,
                      "the agent at %s has broken the protocol of a multiplexed connection (%s), "
                      "so its calls were cut: if it recurs, set multiplex = off in agent.ini",
                      text, m->fault);
}

struct io *mux_io(struct mux *m)
{
    return &m->io;
}

void mux_open(struct mux *m, struct io *io, struct task *task, unsigned note_shift)
{
    uint32_t slot = 0;
    struct mux_stream *s;

    assert(mux_has_room(m));
    while (is_taken(m, slot))
        slot++;
    m->serial = m->serial % (UINT32_MAX / MUX_STREAMS) + 1; /* no id is 0 */
    s = mux_stream_new(m, m->serial * MUX_STREAMS + slot, io, task, note_shift);
    place(m, s);
    io->connecting = true;
    mux_send(m, MUX_OPEN, s->id, NULL, 0);
}

void mux_accept(struct mux *m, uint32_t id, struct io *io, struct task *task, unsigned note_shift)
{
    place(m, mux_stream_new(m, id, io, task, note_shift));
    mux_send(m, MUX_ACCEPT, id, m->name.bytes, sizeof(m->name.bytes));
}

/* The socket is not read before MUX_MOVED arrives, and not given up either: the server may already
 * be sending on it. */
void mux_join(struct mux *m, uint32_t id, struct io *io)
{
    struct mux_stream *s = find(m, id);
    struct bytes frame;

    if (!s || s->joined.fd >= 0) {
        io_close(io);
        return;
    }
    bytes_init(&frame);
    put_header(&frame, MUX_JOIN, id, sizeof(m->name.bytes));
    bytes_append(&frame, (struct str){(const char *)m->name.bytes, sizeof(m->name.bytes)});
    if (io_write(io, &frame) == IO_OK)
        io_push(io);
    s->joined = io_detach(io);
}

bool mux_can_ask_move(const struct io *stream)
{
    const struct mux_stream *s = stream->stream;

    return s && s->has_slot && !s->moved_out && !s->asked_ms && s->mux->used > 1 &&
           s->mux->peer_version > 0;
}

void mux_ask_move(const struct io *stream)
{
    struct mux_stream *s = stream->stream;

    mux_retire(s->mux);
    s->asked_ms = loop_now_ms(s->mux->task.loop);
    mux_send(s->mux, MUX_RETIRE, s->id, NULL, 0);
}

int64_t mux_move_asked_ms(const struct io *stream)
{
    const struct mux_stream *s = stream->stream;

    return s && s->has_slot && !s->moved_out ? s->asked_ms : 0;
}

void mux_adopt(struct mux *m, uint32_t id, struct mux_socket socket)
{
    struct mux_stream *s = find(m, id);

    if (!s || s->moved_out || s->io->failed) {
        mux_socket_close(&socket);
        return;
    }
    mux_stream_move(s, socket);
    release_if_done(s);
}
