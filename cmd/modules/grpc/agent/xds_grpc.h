/* xDS resources for proxyless gRPC clients, made from the rules of this host's callers.
 *
 * A client that calls "xds:///HOST:PORT" requests the listener and the routes named "HOST:PORT".
 * If gRPC can apply all rules of the service, the client connects to the endpoints directly, with
 * mutual TLS. Otherwise its only endpoint is the service's virtual address, so that the agent
 * applies the rules. No rule is dropped silently (xds_rules.h).
 *
 * Ownership: nothing is kept.
 * Threads:   pure, except for the callbacks of the view.
 * Source:    gRFC A27 (xDS), A28 (routes), A29 (TLS), A32 (circuit breaking), A44 (retries).
 */
#pragma once

#include "cmd/modules/xds/msg.h"
#include "cmd/modules/xds/xds_stream.h"
#include "mesh/snapshot/snapshot.h"

/* The configuration as one client sees it. */
struct xds_view {
    const struct snapshot *rules;
    /* The client can connect directly: its bootstrap names XDS_CERTIFICATES, and its connections
     * are not captured. */
    bool connects;
    /* Return the current endpoints, or NULL. */
    const struct endpoint_set *(*endpoints)(void *arg, const struct cluster *c);
    /* Subscribe to the rules of a service. */
    void (*need)(void *arg, struct str service_key);
    void *arg;
};

/* The instance name in the bootstrap's certificate_providers. */
#define XDS_CERTIFICATES "weft"

/* Return the reason why calls to "HOST:PORT" go through the agent, or NULL if they are direct. */
const char *xds_grpc_refusal(const struct xds_view *v, struct str name);

/* Build a resource in `out`, which then borrows from `name` and from the view. */
enum xds_found xds_grpc_build(const struct xds_view *v, enum xds_type type, struct str name,
                              struct msg out);
/* Build a resource and append its binary form to `out`. */
enum xds_found xds_grpc_find(const struct xds_view *v, enum xds_type type, struct str name,
                             struct buf *out);
