/* The ports of gateways that another program holds, as the agents report them.
 *
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/api/call/api_call.h"

struct registry_host;

/* Return the host's problem with this port, or an empty text. The route needs PEER_QUERY_STATES. */
struct str taken_ports_find(struct api_call *c, const struct registry_host *h, uint16_t port);
/* Write the member "blockedGateways", if a Gateway that selects the host names such a port. */
void taken_ports_write(struct api_call *c, const struct registry_host *h, struct json_writer *w);
