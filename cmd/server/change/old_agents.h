/* Documents that an agent cannot use. It refuses a revision with a field that is newer than itself
 * (`since` in the field's row). */
#pragma once

#include "cmd/server/change/change.h"

/* Warn of each such document while one of those agents is connected to a server. */
void old_agents_warn(struct change *x);
/* Refuse to let a Service borrow rules (borrowed_rules.h) while an agent that would ignore them is
 * connected, since they may require TLS. */
void old_agents_check_borrowers(struct change *x);
/* Refuse a list `ecdhCurves` of which a host that it applies to supports nothing. Only the hosts of
 * this server are known by their library; any other refuses the connections, and reports that. */
void old_agents_check_curves(struct change *x);
