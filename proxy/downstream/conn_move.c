/* The connections that the first worker serves for others while the proxy is quiet
 * (proxy/worker/packing.h). Such a guest has a `home`, to which it returns if it can.
 *
 * An HTTP/1 connection moves between two requests. Its descriptor and what is known about the
 * caller make a new struct conn on the other worker, and the old one closes without its socket. The
 * client notices nothing.
 */
#include "proxy/downstream/conn_parts.h"

#include <unistd.h>

#include "mesh/base/mem.h"
#include "proxy/downstream/origdst.h"

/* Connections of the first worker: far fewer than its share of descriptors and memory allows. */
#define PACKED_CONNECTIONS 64u

/* A connection on its way home. */
struct move {
    struct post post;
    struct worker *to;
    int fd;
    struct client client;        /* without anything that belongs to a worker */
    struct snapshot *root;       /* a reference to the snapshot that it began with */
    const struct snapshot *part; /* that, or its caller's part of it */
    struct addr peer;
    uint64_t requests;
    unsigned gate_changes;
    int64_t started_ms, started_wall_ms;
};

/* Tell whether the connection is of a kind that can move: its socket is all that it holds. */
static bool is_movable(const struct conn *c)
{
    const struct io *io = &c->http1.codec.io;

    return c->client.info.kind == LISTENER_OUTBOUND && c->client.worker->proxy->worker_count > 1 &&
           !c->http2 && !c->relay && !c->client.logins && !c->client.info.is_tls &&
           io->watch.fd >= 0;
}

static bool has_room(const struct worker *first)
{
    return atomic_load_explicit(&first->load, memory_order_relaxed) <
           MIN(PACKED_CONNECTIONS, first->proxy->admission.per_worker / 4);
}

void conn_plan_move(struct conn *c)
{
    struct worker *w = c->client.worker;

    if (!is_movable(c))
        return;
    packing_note_request(w);
    if (!c->home || packing_is_quiet(&w->proxy->packing))
        return;
    c->moves_to = c->home;
    task_wake(&c->task, N_GO);
}

/* Count a connection of `home` that is on `w`, or with -1 stop counting it. */
static void count_guest(struct worker *w, struct worker *home, int by)
{
    if (!home)
        return;
    atomic_fetch_add_explicit(&w->packing.guests, by, memory_order_relaxed);
    atomic_fetch_sub_explicit(&home->packing.guests, by, memory_order_relaxed);
}

bool conn_open_guest(struct worker *w, struct worker *home, int fd, const struct addr *socket_at)
{
    struct addr to;
    struct conn *c;

    if (!packing_is_quiet(&w->proxy->packing) || !has_room(w))
        return false;
    (void)origdst_get(fd, socket_at, false, &to); /* the connection asks again, and judges that */
    if (!packing_expects_brief(w, &to))
        return false;
    atomic_fetch_add_explicit(&w->load, 1, memory_order_relaxed);
    overload_watch(w);
    c = conn_open(w, fd, SOCKET_OUTBOUND, socket_at);
    if (c) {
        c->home = home;
        count_guest(w, home, 1);
    }
    return true;
}

/* Only HTTP/1 makes a destination known for brief connections, since no other guest could leave. */
void conn_end_move(struct conn *c)
{
    struct worker *w = c->client.worker;
    bool is_http1 = c->client.codec == &c->http1.codec;

    count_guest(w, c->home, -1);
    if (c->client.socket == SOCKET_OUTBOUND && w->proxy->worker_count > 1 && is_http1 &&
        !c->has_moved)
        packing_note_end(w, &c->client.info.original, loop_now_ms(w->loop) - c->started_ms);
}

static void resume(const struct move *m)
{
    struct conn *c = conn_new(m->to, m->client.socket);

    c->client = m->client;
    list_init(&c->client.exchanges);
    c->snap = snap_adopt(m->to, m->root, m->part);
    c->peer = m->peer;
    c->gate_changes = m->gate_changes;
    c->started_ms = m->started_ms;
    c->started_wall_ms = m->started_wall_ms;
    overload_watch(m->to);
    io_accepted(c->io, &c->task, 0, m->fd);
    c->state = CONN_HTTP;
    conn_start_http(c);
    mem_free(c->io); /* it was moved */
    c->io = NULL;
    c->http1.codec.requests = m->requests;
    conn_apply(c); /* a snapshot may have come while it was on neither worker */
}

static void arrive(struct post *p)
{
    struct move *m = CONTAINER(p, struct move, post);

    if (m->to->stopping) {
        close(m->fd);
        snapshot_unref(m->root);
        callers_leave(&m->to->proxy->callers, &m->peer);
        atomic_fetch_sub_explicit(&m->to->load, 1, memory_order_relaxed);
    } else {
        resume(m);
    }
    mem_free(m);
}

/* Tell whether nothing of the last request or of the next one is here. */
static bool is_between_requests(const struct conn *c)
{
    const struct io *io = &c->http1.codec.io;

    return http1_is_idle(&c->http1) && c->http1.head_ms == 0 && !c->http1.codec.draining &&
           list_is_empty(&c->client.exchanges) && io_pending(io) == 0 && !io->write_error &&
           !c->silence;
}

/* Returns what `to` needs to know of the client. A local program has no identity or labels. */
static struct client client_for(const struct client *c, struct worker *to)
{
    struct client moved = *c;

    moved.worker = to;
    moved.info.sni = STR_NONE;
    moved.rules = NULL;
    moved.current = NULL;
    moved.snap = NULL;
    moved.codec = NULL;
    moved.trust = (struct trust){0};
    return moved;
}

bool conn_move(struct conn *c)
{
    struct worker *to = c->moves_to;
    const struct snap *whole = c->snap->whole ? c->snap->whole : c->snap;
    struct io *io = &c->http1.codec.io;
    struct move *m;

    c->moves_to = NULL;
    if (!is_movable(c))
        return false;
    io_push(io); /* the response would wait for the end of the turn */
    if (!is_between_requests(c))
        return false;
    m = MEM_NEW(struct move);
    *m = (struct move){.post.fn = arrive,
                       .to = to,
                       .fd = watch_detach(&io->watch),
                       .client = client_for(&c->client, to),
                       .root = snapshot_ref(whole->root),
                       .part = c->snap->root,
                       .peer = c->peer,
                       .requests = c->http1.codec.requests,
                       .gate_changes = c->gate_changes,
                       .started_ms = c->started_ms,
                       .started_wall_ms = c->started_wall_ms};
    c->has_moved = true;
    callers_enter(&to->proxy->callers, &c->peer);
    atomic_fetch_add_explicit(&to->load, 1, memory_order_relaxed);
    loop_post(to->loop, &m->post);
    return true;
}
