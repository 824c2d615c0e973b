/* A Service that takes the DestinationRules of another service of its namespace, as one that
 * selects a version of that service does. Istio has nothing like it.
 *
 * Flow:    a host that gets such a service also gets its document and the lender's rules
 *          (mesh/view/view.c), and the compiler chooses among them (mesh/compile/policy.c). The
 *          lender need not exist, and what it borrows itself is not passed on.
 * Threads: pure, any.
 */
#pragma once

#include "mesh/kinds/object.h"

#define BORROWED_RULES_ANNOTATION "weft/destination-rules-of"
#define BORROWED_RULES_SINCE      "0.9.0" /* older agents ignore it */

/* Return the short name of the lender, or an empty text. `o` may be NULL, or of any kind. */
static inline struct str borrowed_rules_lender(const struct object *o)
{
    return o ? labels_get(&o->meta.annotations, STR(BORROWED_RULES_ANNOTATION)) : STR_NONE;
}
