/* The small HTTP face of daemons: the server's API, the agent's admin pages. One listening socket
 * (TCP, TLS or Unix), whole bodies within a bound, one handler; answers may be streamed (watch) or
 * the connection upgraded (weft-sync). The same engine as the data plane (http1.h on io.h).
 * With `on_stream` it speaks HTTP/2 instead and passes on bare streams (grpc_server.h).
 *
 * Ownership: serve_new takes the listening descriptor. A request lives until it was answered or its
 *            peer is gone.
 * Threads:   the loop given.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"
#include "proxy/wire/http1.h"

struct account_ids;
struct inherit;
struct request_origin;
struct serve;
struct tls_context;

/* The process behind a connection to a Unix socket. */
struct serve_peer {
    struct loop *loop;
    uint32_t uid;
    void *user;                             /* free for `identify` */
    void (*on_close)(struct serve_peer *p); /* may be set by `identify` */
};

struct serve_request {
    const struct http_head *head;
    struct str method, path, query; /* path without the query, percent-decoding not applied */
    struct str body;                /* whole */
    struct addr peer, local;        /* family 0 on a Unix socket */
    int64_t uid, gid, pid;          /* Unix socket peer credentials; -1 on TCP */
    struct str peer_uri;            /* TLS: the proven SPIFFE URI, or empty */
    struct str peer_fingerprint;
    int64_t peer_not_after_ms; /* when its certificate ends */
    const struct serve_peer *local_peer; /* NULL on TCP, and for a relayed request */
    const struct request_origin *origin; /* set and defined by whoever relays it; else NULL */
    const char *api; /* set by a handler whose answers an OpenAPI file describes (response_record.h) */
    void *owner; /* of serve_options */
    void *user;  /* free for the handler (kept between calls) */
    void (*on_gone)(
        struct serve_request *r); /* set by a handler that has not answered yet or streams: the peer
                                     left, r is freed after the call */
};

/* Answer at once or later, exactly once per request, by one of the serve_* calls below. */
typedef void serve_fn(struct serve_request *r);

struct serve_options {
    serve_fn *handle;
    void *owner;
    size_t body_max; /* bytes; larger: 413 as problem+json */
    size_t connections_max;
    size_t connections_per_user; /* on a Unix socket; further ones are closed. 0: no limit */
    const char *server_name;
    /* May change the bound once the head is known, by path and caller; NULL: body_max. */
    void (*body_limit)(const struct serve_request *r, size_t *max);
    /* Called for each new connection to a Unix socket. If it returns false, nothing is read until
     * serve_peer_resume(). */
    bool (*identify)(struct serve_peer *p);
    /* Called for each new plaintext connection. If it returns true, a header of the PROXY protocol
     * may come first. Its addresses are not used. */
    bool (*allows_proxy_header)(void *owner);
    int64_t idle_ms; /* a connection without a request is closed; 0: LIMIT_IDLE_MS */
    /* TLS has agreed on HTTP/2: `who` has the peer alone. It may take the connection by io_move; else that is closed. */
    void (*on_http2)(const struct serve_request *who, struct io *io);
    /* Replaces `handle`: all connections speak HTTP/2, and each stream is passed on when its head
     * is complete. `who` has only the peer. Called like codec_owner_ops.on_stream. */
    void (*on_stream)(const struct serve_request *who, struct stream *s);
};

/* With a `listen_fd` of -1, connections come only from serve_adopt. */
struct serve *serve_new(struct loop *l, int listen_fd, const struct serve_options *o,
                        struct err *err) MUST_USE;
/* Take over an established connection by io_move. At connections_max `io` is left alone. */
void serve_adopt(struct serve *s, struct io *io);
/* Close the listening socket, and listen on `listen_fd` unless that is -1. Connections stay. */
void serve_set_listener(struct serve *s, int listen_fd);
/* Close the listening socket, and end each connection after the request that it has or is about to
 * get. */
void serve_drain(struct serve *s);
/* Handshake new connections with this from now on (renewal swaps it); NULL is plain. */
void serve_set_tls(struct serve *s, struct tls_context *tls);
/* Close each connection with a request that awaits or streams its answer, if `must_end` says so.
 * Not from within a handler. */
void serve_close_requests(struct serve *s,
                          bool (*must_end)(void *arg, const struct serve_request *r), void *arg);
void serve_free(struct serve *s); /* closes the socket and every connection */

/* Listening sockets. A stale Unix socket file is replaced; a live one is ERR_CONFLICT. Port in use:
 * ERR_CONFLICT that names the port and what to do. */
int serve_listen_tcp(const struct addr *at, struct err *err);
int serve_listen_unix(const char *path, unsigned mode, struct err *err);
/* Take the previous process's socket at `at`, or listen beside those that it has at this port. */
int serve_inherit_tcp(struct inherit *in, const struct addr *at, struct err *err);

/* For `identify`: the groups that the process had when it connected. */
int serve_peer_groups(struct serve_peer *p, struct account_ids *out, struct err *err) MUST_USE;
void serve_peer_resume(struct serve_peer *p);

/* Set a field of the request, as if the client had sent it. For body_limit and handlers. */
void serve_replace_field(const struct serve_request *r, struct str name, struct str value);

void serve_answer(struct serve_request *r, unsigned status, const char *content_type,
                  struct str body);
/* More fields for the answer to come (ETag, Retry-After, ...); before serve_answer or serve_begin.
 */
void serve_header(struct serve_request *r, const char *name, struct str value);
void serve_begin(struct serve_request *r, unsigned status,
                 const char *content_type); /* then serve_more..., serve_end */
size_t serve_more(struct serve_request *r,
                  struct str part); /* returns bytes still queued, for dropping slow readers */
void serve_end(struct serve_request *r);
/* Answer 101 with `Upgrade: protocol` and hand the bare io over (io_move into `to`, with bytes
 * already read in `first`). The request is gone afterwards. */
void serve_upgrade(struct serve_request *r, const char *protocol, struct io *to, struct task *task,
                   unsigned note_shift, struct bytes *first);

/* A request that another process has accepted. The caller fills it in, with texts in *arena, and
 * passes it to a handler. The answer goes to `fn`; it can be neither streamed nor an upgrade. */
typedef void serve_relay_fn(void *arg, const struct http_head *answer, struct str body);
struct serve_request *serve_relayed_new(struct loop *l, serve_relay_fn *fn, void *arg,
                                        struct arena **arena);
void serve_relayed_cancel(struct serve_request *r); /* its client has left */
