/* Warns of the sites and callers that a change of this host's services leaves without an instance.
 *
 * Flow:      a command takes the agent's list of services before its change, and has it compared
 *            afterwards. The agent supplies the facts (cmd/agent/local/dependents.h).
 * Errors:    none. An agent that does not answer yields no warning.
 */
#pragma once

#include "cmd/cli/command.h"
#include "mesh/format/node.h"

/* Return the agent's status, or NULL. */
const struct node *dependents_take(const struct args *args, struct arena *a);
/* `lists_callers` is false for a command that names the service, and so means to end its calls. */
void dependents_warn(const struct args *args, const struct node *before, bool lists_callers,
                     struct arena *a);
