/* Documents for agents that know neither passwords nor limits on bodies.
 *
 * Such an agent refuses a revision with these fields, and goes on serving by its previous rules,
 * which lack the password or the limit. So it gets a form that it accepts and that fails closed:
 *
 *   a rule with maxRequestBytes       answers 503
 *   a policy with a password          names a provider that does not exist, and so answers 403
 *   a Credential with users           is not sent
 */
#pragma once

#include "mesh/kinds/object.h"

/* Return the document for such an agent: `o` itself, a copy in `a`, or NULL if it gets none. */
const struct object *without_guards(const struct object *o, struct arena *a);
/* The same for an agent that knows only bcrypt: users with another hash are left out. */
const struct object *without_apr1(const struct object *o, struct arena *a);
/* The same for an agent that refuses a Gateway in targetRefs: a policy keeps its other targets. A
 * gateway of such an agent is not sent the Gateway that a policy names (view.c). */
const struct object *without_gateway_targets(const struct object *o, struct arena *a);
