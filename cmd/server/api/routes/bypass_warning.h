/* The warning of a change about callers that will not follow its routes, because they call by
 * address (cmd/modules/traffic/server/bypass.h).
 *
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/str.h"

struct api_call;
struct change;
struct change_result;
struct registry_host;

void bypass_warning_add(const struct api_call *c, struct change *x, const struct change_result *r);
/* Return a sentence if calls to this host's address are routed, which ends with its removal. */
struct str bypass_warning_of_removal(struct api_call *c, const struct registry_host *h);
