/* Agents before release 0.4.0 ignore the annotations of an extension, and refuse a revision with a
 * newer field of a RateLimit. */
#pragma once

#include "cmd/server/change/change.h"

/* Warn of each such document while one of those agents is connected to a server. */
void old_agents_warn(struct change *x);
