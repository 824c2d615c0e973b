/* The warnings about callers that will not follow a route or a drain, because they call by address
 * (bypass.h).
 *
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/module.h"

int bypass_warning_of_change(const struct server_apply *q);
/* Add a sentence for each service whose callers would go on calling the chosen instances. */
void bypass_warning_of_drain(struct api_call *c, const struct instance_choice *choice,
                             struct node *list);
