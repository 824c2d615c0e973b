/* The warning of a change about callers that will not follow its routes, because they call by
 * address (cmd/server/traffic/bypass.h).
 *
 * Threads:   the server's loop.
 */
#pragma once

struct api_call;
struct change;
struct change_result;

void bypass_warning_add(const struct api_call *c, struct change *x, const struct change_result *r);
