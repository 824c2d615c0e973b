#include "cmd/modules/xds/xds_server.h"

#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "proxy/rpc/grpc_server.h"

/* Limit (Capture): xDS connections from gRPC programs, on the socket and likewise on the TCP
 * address.
 * If exceeded: Further ones wait. */
#define CONNECTIONS_MAX 256u
/* An Envoy has one call for each process of a hot restart, and some that have not timed out yet. */
/* Limit (Servers): xDS streams of one Envoy. If exceeded: The stream is refused. */
#define PROXY_CALLS_MAX 8u
#define WARN_MS         10000 /* between warnings about rejected configuration */
#define PATH            "/envoy.service.discovery.v3.AggregatedDiscoveryService/"

struct call {
    struct xds_server *server;
    struct list_node link;
    struct grpc_call *grpc;
    struct xds_stream *xds;
    size_t name_count; /* its share of the server's count */
    bool has_begun;    /* its first request was accepted */
};

struct xds_server {
    struct loop *loop;
    struct xds_server_options o;
    struct grpc_server *grpc;
    struct list_node calls;
    size_t call_count;
    size_t name_count; /* subscriptions of all calls */
    size_t scale;      /* of the limits */
    int64_t warned_ms;
    unsigned held; /* bits by type */
    struct str stamp;
};

/* ---- calls ---- */

static struct xds_peer peer_of(const struct call *c)
{
    return (struct xds_peer){.uid = c->grpc->uid,
                             .remote = c->grpc->peer,
                             .local = c->grpc->local,
                             .node = xds_stream_node(c->xds)};
}

static enum xds_found find(void *arg, enum xds_type type, struct str name, struct buf *out)
{
    struct call *c = arg;
    const struct xds_server_options *o = &c->server->o;
    struct xds_peer who = peer_of(c);

    return o->find(o->arg, &who, type, name, out);
}

static struct str each(void *arg, enum xds_type type, size_t *i)
{
    const struct xds_server_options *o = &((struct call *)arg)->server->o;

    return o->each(o->arg, type, i);
}

static bool on_stamp(void *arg, enum xds_type type, struct str stamp)
{
    const struct xds_server_options *o = &((struct call *)arg)->server->o;

    return o->on_stamp(o->arg, type, stamp);
}

static int on_open(struct grpc_call *grpc, struct err *err)
{
    struct xds_server *s = grpc->owner;
    bool is_delta = str_eq(grpc->path, STR(PATH "DeltaAggregatedResources"));
    struct call *c;

    if (!is_delta && !str_eq(grpc->path, STR(PATH "StreamAggregatedResources")))
        return err_set(err, ERR_MISSING, "only the aggregated discovery service is here");
    if (s->o.each && s->call_count >= PROXY_CALLS_MAX)
        return err_set(err, ERR_LIMIT, "too many streams of this host");
    c = MEM_NEW(struct call);
    c->server = s;
    c->grpc = grpc;
    c->xds = xds_stream_new(is_delta, find, s->o.each ? each : NULL, c);
    xds_stream_take_stamps(c->xds, s->o.on_stamp ? on_stamp : NULL);
    list_push(&s->calls, &c->link);
    s->call_count++;
    grpc->user = c;
    return 0;
}

static void on_close(struct grpc_call *grpc)
{
    struct call *c = grpc->user;
    struct xds_server *s = c->server;

    xds_stream_free(c->xds);
    list_remove(&c->link);
    s->name_count -= c->name_count;
    s->call_count--;
    if (c->has_begun && s->o.on_call_end)
        s->o.on_call_end(s->o.arg);
    mem_free(c);
}

static void log_rejection(struct xds_server *s, struct str why)
{
    int64_t now = loop_now_ms(s->loop);

    if (!why.n || (s->warned_ms && now < s->warned_ms + WARN_MS))
        return;
    s->warned_ms = now;
    log_warn("%s rejects the new configuration and keeps the previous one: %.*s", s->o.clients,
             STR_ARG(str_sub(why, 0, 500)));
}

static int count_names(struct call *c, struct err *err)
{
    struct xds_server *s = c->server;
    size_t now = xds_stream_names(c->xds);

    s->name_count += now - c->name_count;
    c->name_count = now;
    if (s->name_count > XDS_SERVER_NAMES * s->scale)
        return err_set(err, ERR_LIMIT, "too many resources");
    return 0;
}

static int on_message(struct grpc_call *grpc, struct str message, struct err *err)
{
    struct call *c = grpc->user;
    struct xds_server *s = c->server;
    struct str rejected;

    if (xds_stream_on_request(c->xds, message, &rejected, err))
        return -1;
    log_rejection(s, rejected);
    if (count_names(c, err) ||
        (!c->has_begun && s->o.on_call && s->o.on_call(s->o.arg, c->xds, err)))
        return -1;
    c->has_begun = true;
    if (s->o.on_progress)
        s->o.on_progress(s->o.arg);
    return 0;
}

static enum grpc_step on_writable(struct grpc_call *grpc, struct err *err)
{
    struct call *c = grpc->user;
    const struct xds_server *s = c->server;
    struct buf message;

    (void)err; /* nothing fails here */
    buf_init(&message, XDS_MESSAGE_MAX * s->scale + XDS_NAME_MAX);
    xds_stream_hold(c->xds, s->held);
    xds_stream_set_stamp(c->xds, s->stamp);
    while (grpc_call_has_room(grpc) && xds_stream_next(c->xds, &message)) {
        if (message.failed)
            log_error("what %s asks for does not fit into a message of %zu bytes", s->o.clients,
                      XDS_MESSAGE_MAX * s->scale);
        else
            grpc_call_send(grpc, buf_str(&message));
        buf_clear(&message);
    }
    buf_done(&message);
    if (s->o.on_progress)
        s->o.on_progress(s->o.arg);
    return GRPC_GO_ON;
}

/* ---- the server ---- */

struct xds_server *xds_server_new(struct loop *l, int listen_fd, const struct xds_server_options *o)
{
    struct xds_server *s = MEM_NEW(struct xds_server);
    size_t scale = o->each ? XDS_PROXY_SCALE : 1;
    const struct grpc_server_options grpc = {.on_open = on_open,
                                             .on_message = on_message,
                                             .on_writable = on_writable,
                                             .on_close = on_close,
                                             .owner = s,
                                             .connections_max = CONNECTIONS_MAX,
                                             .message_bytes_max = XDS_REQUEST_MAX * scale,
                                             .buffered_bytes_max = XDS_MESSAGE_MAX * scale};

    s->loop = l;
    s->o = *o;
    s->scale = scale;
    list_init(&s->calls);
    s->grpc = grpc_server_new(l, listen_fd, &grpc);
    return s;
}

void xds_server_adopt(struct xds_server *s, struct io *io)
{
    grpc_server_adopt(s->grpc, io);
}

void xds_server_invalidate(struct xds_server *s, unsigned changed)
{
    for (struct list_node *l = s->calls.next; l != &s->calls; l = l->next) {
        struct call *c = CONTAINER(l, struct call, link);

        xds_stream_invalidate(c->xds, changed);
        grpc_call_wake(c->grpc);
    }
}

void xds_server_repeat(struct xds_server *s, enum xds_type type)
{
    for (struct list_node *l = s->calls.next; l != &s->calls; l = l->next) {
        struct call *c = CONTAINER(l, struct call, link);

        xds_stream_repeat(c->xds, type);
        grpc_call_wake(c->grpc);
    }
}

void xds_server_hold(struct xds_server *s, unsigned held)
{
    bool is_released = s->held & ~held;

    s->held = held;
    if (is_released)
        xds_server_invalidate(s, XDS_ALL_TYPES);
}

void xds_server_set_stamp(struct xds_server *s, struct str stamp)
{
    if (str_eq(s->stamp, stamp))
        return;
    str_free(s->stamp);
    s->stamp = stamp.n ? str_copy(stamp) : STR_NONE;
    for (struct list_node *l = s->calls.next; l != &s->calls; l = l->next)
        grpc_call_wake(CONTAINER(l, struct call, link)->grpc);
}

struct str xds_server_rejection(const struct xds_server *s, enum xds_type type, struct str name)
{
    struct str why = STR_NONE;

    for (struct list_node *l = s->calls.prev; !why.n && l != &s->calls; l = l->prev)
        why = xds_stream_rejection(CONTAINER(l, struct call, link)->xds, type, name);
    return why;
}

struct xds_state xds_server_state(const struct xds_server *s)
{
    struct xds_state state = {0};

    for (struct list_node *l = s->calls.next; l != &s->calls; l = l->next) {
        const struct call *c = CONTAINER(l, struct call, link);

        state.calls += c->has_begun;
        state.is_starting |= xds_stream_has_wildcard(c->xds, XDS_CLUSTER) &&
                             !xds_stream_has_wildcard(c->xds, XDS_LISTENER);
        for (enum xds_type type = 0; c->has_begun && type < XDS_TYPES; type++)
            state.pending |= xds_stream_is_pending(c->xds, type) ? BIT(type) : 0;
    }
    for (enum xds_type type = 0; type < XDS_TYPES; type++)
        state.rejections[type] = xds_server_rejection(s, type, STR_NONE);
    return state;
}

void xds_server_each(const struct xds_server *s, xds_client_fn *fn, void *arg)
{
    for (struct list_node *l = s->calls.prev; l != &s->calls; l = l->prev) { /* newest first */
        const struct call *c = CONTAINER(l, struct call, link);
        struct xds_peer who = peer_of(c);
        struct str name;

        for (size_t i = 0; (name = xds_stream_each(c->xds, XDS_LISTENER, &i)).n;)
            fn(arg, &who, name);
    }
}

void xds_server_free(struct xds_server *s)
{
    if (!s)
        return;
    grpc_server_free(s->grpc);
    str_free(s->stamp);
    mem_free(s);
}
