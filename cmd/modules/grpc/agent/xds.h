/* xDS for the gRPC programs of this host, by which they find services, balance load and get
 * certificates without a proxy.
 *
 * Flow:      module.c reports new rules and endpoints. The xDS server requests resources, which are
 *            built from the snapshot.
 * Access:    every local program may connect. It gets the rules of its service
 *            (mesh/schema/caller_key.h), by the user at the other end of the socket. Only the user
 *            of a service with direct_grpc gets keys (grpc_files.h).
 * Ownership: it is the state of the module.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/err.h"

struct addr;
struct agent_state;
struct buf;
struct certs;
struct endpoint_set;
struct xds;

#define XDS_SOCKET "xds.sock" /* in the folder of the agent's socket */
#define XDS_FILES  "grpc"     /* likewise */

/* It also listens at `at`, unless that has no family. */
struct xds *xds_new(struct agent_state *a, const struct certs *certs, const struct addr *at,
                    struct err *err) MUST_USE;
void xds_free(struct xds *x); /* NULL is fine, here and below */

void xds_follow(struct xds *x); /* the snapshot has changed */
/* Replace the endpoints of one cluster. Call xds_notify() after the last one. */
void xds_set_endpoints(struct xds *x, struct endpoint_set *set);
void xds_notify(struct xds *x);
/* List the services that programs call, and whether they connect to them directly. */
void xds_json(struct xds *x, struct buf *out);
bool xds_has_clients(const struct xds *x);
void xds_refresh_files(struct xds *x); /* writes the certificates that have changed */
