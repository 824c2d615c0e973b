/* Whether a value of a policy names a member, for those who decide that without a connection.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/snapshot/policy.h"

/* `uri` is a member's SPIFFE ID. False if the attribute is no part of such an ID. */
bool peer_pattern_has(const struct pattern *p, enum attribute a, struct str uri);
