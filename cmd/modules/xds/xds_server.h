/* The aggregated discovery service (ADS) for the clients of one host: its gRPC programs, or its
 * Envoy.
 *
 * Flow:      grpc_server.c carries the messages, xds_stream.c keeps the state of each call, and the
 *            owner supplies resources through `find`. A client that stops reading gets no further
 *            responses; when it resumes, it gets the current state.
 * Ownership: the caller's. The server takes the listening socket.
 * Threads:   the loop given.
 * Limits:    XDS_SERVER_NAMES and CONNECTIONS_MAX for all clients; PROXY_CALLS_MAX for an Envoy.
 */
#pragma once

#include "cmd/modules/xds/xds_stream.h"
#include "mesh/base/addr.h"

/* Limit (Capture): xDS resources that all gRPC programs on one listener request.
 * If exceeded: RESOURCE_EXHAUSTED; the programs keep their configuration. */
#define XDS_SERVER_NAMES 16384u

struct io;
struct loop;
struct xds_server;

struct xds_peer {
    int64_t uid;               /* Unix socket; else -1 */
    struct addr remote, local; /* TCP; else family 0 */
    struct str node;           /* xds_stream_node */
};

struct xds_server_options {
    const char *clients; /* for the log; borrowed */
    enum xds_found (*find)(void *arg, const struct xds_peer *who, enum xds_type type,
                           struct str name, struct buf *out);
    /* The next five are set only for an Envoy. No callback may free the server. */
    xds_each_fn *each;
    xds_stamp_fn *on_stamp; /* it may come before on_call */
    /* Called before the first `find` of a call. Returning -1 ends the call. */
    int (*on_call)(void *arg, const struct xds_stream *call, struct err *err);
    void (*on_call_end)(void *arg); /* only after on_call has succeeded */
    void (*on_progress)(void *arg); /* xds_server_state may have changed */
    void *arg;
};

/* The state of all calls together. */
struct xds_state {
    size_t calls;
    unsigned pending;                 /* bits by type; see xds_stream_is_pending */
    bool is_starting;                 /* an Envoy has asked for clusters, but not for listeners */
    struct str rejections[XDS_TYPES]; /* valid for this turn */
};

/* With a `listen_fd` of -1, connections come only from xds_server_adopt. */
struct xds_server *xds_server_new(struct loop *l, int listen_fd,
                                  const struct xds_server_options *o);
/* Take over an established connection, unless the limit is reached. */
void xds_server_adopt(struct xds_server *s, struct io *io);
struct xds_state xds_server_state(const struct xds_server *s);
/* As xds_stream_rejection, of any call. */
struct str xds_server_rejection(const struct xds_server *s, enum xds_type type, struct str name);
/* The server takes requests of these types, as bits, but sends no responses. */
void xds_server_hold(struct xds_server *s, unsigned held);
void xds_server_set_stamp(struct xds_server *s, struct str stamp); /* see xds_stream.h */
/* Look up the subscribed resources of these types again, and send those that have changed. */
void xds_server_invalidate(struct xds_server *s, unsigned changed);
void xds_server_repeat(struct xds_server *s, enum xds_type type); /* see xds_stream_repeat */
/* Call `fn` for each listener, "HOST:PORT", to which a client is subscribed. */
typedef void xds_client_fn(void *arg, const struct xds_peer *who, struct str name);
void xds_server_each(const struct xds_server *s, xds_client_fn *fn, void *arg);
/* Close the socket and every connection. NULL is fine. */
void xds_server_free(struct xds_server *s);
