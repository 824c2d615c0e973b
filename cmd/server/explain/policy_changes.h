/* The AuthorizationPolicies of a service through which a change admits more callers.
 *
 * Flow:      openings.c asks once for each service of a host, and reports the result at each of its
 *            ports.
 * Ownership: the list lives in the arena that is passed, and borrows the catalogs' documents.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/schema/model.h"

struct policy_change {
    const struct object *policy;
    const char *what; /* the end of a sentence that begins with the policy */
    struct policy_change *next;
};

/* The catalogs are a host's views. Returns NULL if no policy admits more. */
const struct policy_change *policy_changes_find(const struct catalog *before,
                                                const struct catalog *after,
                                                const struct local_service *s, struct arena *a);
