/* Whom the rules of an AuthorizationPolicy name, for some request or other.
 *
 * weft explain judges one request of a member. This also finds a rule for other paths or methods,
 * and works for an address.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/format/node.h"

struct allow_caller {
    struct str principal;    /* or an address block, or "*" */
    struct str trust_domain; /* of this mesh */
    bool is_separate;        /* cluster.local is another mesh, and no alias of this one */
};

/* Does a rule of this ALLOW policy name the caller, or admit everybody? A rule that opens some
 * requests to all callers does not count. */
bool allow_rules_admit(const struct node *policy, const struct allow_caller *c);
/* Does this DENY policy refuse every request of the caller? */
bool allow_rules_refuse_all(const struct node *policy, const struct allow_caller *c);
