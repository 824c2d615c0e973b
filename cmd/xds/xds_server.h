/* The aggregated discovery service (ADS) for programs of this host: gRPC without TLS, at a Unix socket and at a loopback address.
 *
 * Flow:      xds.c opens the sockets and answers `find`; HTTP/2 is the proxy's codec, the protocol xds_stream.c.
 * Pressure:  a client that does not read gets nothing more until it does, and then what holds by then.
 * Limits:    any program of the host may ask, so all of them together have XDS_SERVER_NAMES names, and CONNECTIONS_MAX connections.
 * Ownership: of the caller. It takes the listening socket.
 * Threads:   the loop given.
 */
#pragma once

#include "cmd/xds/xds_stream.h"
#include "mesh/base/addr.h"

#define XDS_SERVER_NAMES 16384u /* past it a call ends with RESOURCE_EXHAUSTED */

struct loop;
struct xds_server;

/* Who is at the other end. */
struct xds_peer {
    int64_t uid;              /* Unix socket; else -1 */
    struct addr remote, local; /* TCP; else family 0 */
    struct str node;          /* xds_stream_node */
};

struct xds_server_options {
    enum xds_found (*find)(void *arg, const struct xds_peer *who, enum xds_type type, struct str name, struct buf *out);
    void *arg;
};

struct xds_server *xds_server_new(struct loop *l, int listen_fd, const struct xds_server_options *o);
void xds_server_look(struct xds_server *s); /* resources may have changed: clients hear what has */
/* The listeners, "HOST:PORT", that clients have asked for. */
typedef void xds_client_fn(void *arg, const struct xds_peer *who, struct str name);
void xds_server_each(const struct xds_server *s, xds_client_fn *fn, void *arg);
void xds_server_free(struct xds_server *s); /* closes the socket and every connection; NULL is fine */
