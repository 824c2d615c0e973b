/* What the rules of a server that is behind would change and open on one host.
 *
 * Flow:      the agent reports the documents in which its rules differ from the server's. With
 *            these in place of the server's, its ports are compared as in a dry run (openings.h).
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/session/hold.h"

hold_examine_fn kept_rules_examine;
