/* Unknown destinations, which neither a document nor a mesh service names. outboundTrafficPolicy
 * decides what happens to them, with Istio's clusters: PassthroughCluster dials the original
 * destination, and BlackHoleCluster refuses. egressProxy names a service that receives this traffic
 * instead: requests with their Host, and other connections as bytes.
 *
 * Flow:      the agent calls compile_capture_rule() to learn whether it must capture all
 *            destinations, and compile() makes the listeners. These match a request's Host or the
 *            SNI before they treat a destination as unknown, because a program may have resolved a
 *            service's name without the agent.
 * Ownership: the rule borrows from the catalog.
 * Threads:   any; the function is pure.
 */
#pragma once

#include "mesh/schema/model.h"

struct destination;
struct object;

struct outbound_rule {
    const struct object *from; /* the Sidecar or MeshConfig that says it; NULL: none does */
    bool refuses;              /* REGISTRY_ONLY; else all pass */
    /* egressProxy; NULL: the original destination */
    const struct destination *proxy;
};

/* Return the policy for a host's calls. The Sidecar takes precedence over the MeshConfig. */
struct outbound_rule compile_outbound_rule(const struct catalog *c, const struct self *self);
/* The same for the first caller of the host whose policy needs all destinations captured, if there
 * is one. The kernel cannot tell the callers apart, so self.takes_all must then be set. */
struct outbound_rule compile_capture_rule(const struct catalog *c, const struct self *self);
