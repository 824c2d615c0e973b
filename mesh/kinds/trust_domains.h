/* Which workloads the trust domain in a policy stands for.
 *
 * Threads:   pure, any.
 * Source:    Istio, "Trust Domain Migration".
 */
#pragma once

#include "mesh/base/str.h"

struct mesh_config;

/* The domain of a policy may begin or end with a '*'. */
bool trust_domain_matches(struct str pattern, struct str domain);
/* Does the pattern stand for the mesh's trust domain `own`, and so for all its aliases? `m` may be
 * NULL. */
bool trust_domain_is_own(const struct mesh_config *m, struct str own, struct str pattern);
