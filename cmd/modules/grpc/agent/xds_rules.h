/* Resolves the names that a gRPC client requests, and decides whether gRPC can apply all rules of
 * a service itself. If it cannot, the calls go through the agent.
 *
 * Flow:    xds_grpc.c uses these decisions to build resources.
 * Threads: pure, except for the callbacks of the view.
 */
#pragma once

#include "cmd/modules/grpc/agent/xds_grpc.h"

struct xds_place {
    struct addr at; /* virtual */
    const struct listener *listener;
};

enum xds_tls {
    XDS_TLS_NEVER,
    XDS_TLS_MESH,
    XDS_TLS_MIXED /* gRPC has one setting for all endpoints */
};

/* Resolve "HOST:PORT" or "HOST". With XDS_PENDING the rules have been requested, and `p->listener`
 * is not set.
 */
enum xds_found xds_find_place(const struct xds_view *v, struct str name, struct xds_place *p);
/* Resolve the service of a cluster by the cluster's name. */
enum xds_found xds_find_cluster(const struct xds_view *v, struct str name);
enum xds_tls xds_tls_of(const struct cluster *c, const struct endpoint_set *set);

/* Return the reason why gRPC cannot use these routes or this cluster directly, or NULL.
 * `host` may be NULL. */
const char *xds_refuse_routes(const struct xds_view *v, const struct vhost *host);
const char *xds_refuse_cluster(const struct cluster *c);
