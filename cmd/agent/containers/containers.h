/* The container networks of this host, as Docker and Podman create them.
 *
 * A bridge counts only if each of its ports is a veth device. Behind any other port there may be
 * another machine, which must not call the mesh with this host's identity. A bridge that has the
 * host's main address or a default route does not count either: the host's card may be a veth.
 * A veth device without a bridge counts if it leads to an address that services.d gives in the key
 * `containers`.
 *
 * Flow:      a change of the host's links or addresses updates the capture rules (containers_plan).
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

struct agent_state;
struct containers;

struct container_bridge {
    char name[CAPTURE_BRIDGE_NAME];
    uint8_t address[6]; /* of Ethernet */
};

/* Returns NULL, and logs why, if the links of this host cannot be watched. */
struct containers *containers_new(struct agent_state *a);

/* The others accept NULL. */
void containers_free(struct containers *c);
/* Read the links again. Returns true if the plan has changed. */
bool containers_refresh(struct containers *c);
/* A number that changes when a container starts or stops. */
uint64_t containers_links(const struct containers *c);
/* Is there a bridge of Docker or Podman? */
bool containers_have_runtime(const struct containers *c);
/* Has a link changed a moment ago, so that a container may be starting? */
bool containers_are_starting(const struct containers *c);
/* A container may be starting until the runtimes have listed theirs after the change. */
void containers_set_listed(struct containers *c, int64_t at_ms);
/* These two also know the networks that `containers = off` keeps out of the mesh. */
bool containers_exist(const struct containers *c);
bool containers_has_address(const struct containers *c, const struct addr *a);
/* Is it in the network of one of the bridges? */
bool containers_has_network(const struct containers *c, const struct addr *a);
/* The bridge of that network, or NULL. It is valid until the next refresh. */
const struct container_bridge *containers_find_bridge(const struct containers *c,
                                                      const struct addr *a);
bool containers_share_network(const struct containers *c, const struct addr *a,
                              const struct addr *b);
bool containers_has_bridge(const struct containers *c, const char *name);
/* Has a captured network the name server of Podman? */
bool containers_use_aardvark(const struct containers *c);
/* The first captured bridge that has a network of IPv6; empty if there is none. */
struct str containers_ipv6_bridge(const struct containers *c);
/* Add the bridges and their networks to a plan, which borrows them. */
void containers_plan(const struct containers *c, struct capture_plan *p);
