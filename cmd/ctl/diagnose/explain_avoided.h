/* The part of `weft explain` that only the caller's agent knows: the endpoints that it avoids.
 *
 * Errors:    none are reported.
 */
#pragma once

#include "cmd/ctl/diagnose/requests.h"

/* Ask the agent of `host` about a service, and append the items to `list`, in the arena. An empty
 * host is this machine's agent. Items that ended before `from`, a time of the API, are left out. */
void avoided_fetch(const struct args *a, struct str host, struct str service, struct str from,
                   struct arena *arena, struct node *list);
/* One line for each item, behind `label`. */
void avoided_print_lines(const struct node *list, const char *label);
