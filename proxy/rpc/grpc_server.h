/* gRPC calls on the control loop: message framing and statuses on top of serve.h.
 *
 * Flow:      on_open, then on_message for each request and on_writable whenever responses may be
 *            sent, then on_close. A call ends with OK when the client closes its side, unless
 *            takes_one_request is set.
 * Ownership: the server takes the listening socket. A call is valid until on_close returns.
 * Errors:    a callback that fails ends the call with the error's text. ERR_LIMIT becomes
 *            RESOURCE_EXHAUSTED, ERR_INVALID becomes INVALID_ARGUMENT, ERR_DENIED becomes
 *            PERMISSION_DENIED, and others UNAVAILABLE.
 * Threads:   the loop given. No callback may free the server.
 * Source:    gRPC over HTTP/2 (PROTOCOL-HTTP2.md).
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"

struct grpc_server;
struct http_head;
struct io;
struct loop;

struct grpc_call {
    struct str path;              /* "/package.Service/Method" */
    const struct http_head *head; /* with the metadata; only during on_open */
    int64_t uid;                  /* of the client on a Unix socket; otherwise -1 */
    struct addr peer, local;      /* family 0 on a Unix socket */
    void *owner;                  /* from the options */
    void *user;                   /* free for the callbacks */
};

enum grpc_step { GRPC_GO_ON, GRPC_DONE, GRPC_FAILED };

struct grpc_server_options {
    /* ERR_MISSING here becomes UNIMPLEMENTED. After a failure there is no on_close. */
    int (*on_open)(struct grpc_call *call, struct err *err);
    int (*on_message)(struct grpc_call *call, struct str message, struct err *err);
    /* GRPC_DONE ends the call with OK, once the client has closed its side. */
    enum grpc_step (*on_writable)(struct grpc_call *call, struct err *err);
    void (*on_close)(struct grpc_call *call);
    void *owner;
    bool takes_one_request; /* each call has exactly one, and outlives the client's side */
    size_t connections_max;
    size_t connections_per_user; /* as in serve_options */
    size_t message_bytes_max;
    size_t buffered_bytes_max; /* incomplete requests of all calls together */
};

/* With a `listen_fd` of -1, connections come only from grpc_server_adopt. */
struct grpc_server *grpc_server_new(struct loop *l, int listen_fd,
                                    const struct grpc_server_options *o);
void grpc_server_adopt(struct grpc_server *s, struct io *io); /* see serve_adopt */
/* Close the socket, all calls and all connections. NULL is fine. */
void grpc_server_free(struct grpc_server *s);

/* False while the client does not read; on_writable follows when it does. */
bool grpc_call_has_room(const struct grpc_call *call);
void grpc_call_send(struct grpc_call *call, struct str message);
/* Schedule a call of on_writable. */
void grpc_call_wake(struct grpc_call *call);
