/* Commits that change only endpoints. They reach the proxy and the modules without a compile, and
 * do not affect DNS.
 *
 * Flow:      agent.c tries this before it builds anything.
 * Errors:    findings; nothing has changed then.
 */
#pragma once

#include "mesh/catalog/sync.h"
#include "mesh/format/findings.h"

struct agent_state;

/* Return true if `next` differs from `held` only in the endpoints of services that both have. Then
 * `changed` gets those, and the resources needed to read them. */
bool endpoints_alone(const struct resources *held, const struct resources *next,
                     struct resources *changed);
/* Apply them to the snapshot in force. Also returns -1, without findings, if a compile is needed.
 * Sets *has_roles if a role may have moved. */
int endpoints_apply(const struct agent_state *a, const struct resources *changed, bool *has_roles,
                    struct findings *f) MUST_USE;
/* Apply new addresses of a host name. */
void endpoints_apply_name(const struct agent_state *a, struct str dns_name);
/* Return true if the addresses of member hosts have changed, which the capture rules contain. */
bool endpoints_move_members(const struct resources *changed);
