/* The responses about the traffic for a credential that reads only its own namespaces.
 *
 * Flow:      edges and counts are summed within its scope (history/scope.h). own_part_cut() then
 *            reduces the other members of the response, and drops those that it does not know.
 * Ownership: a scope is valid for one turn of the loop.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/traffic/server/history/scope.h"

struct server_state;

void own_part_init(struct traffic_scope *scope, const struct server_state *s,
                   struct str namespaces);
void own_part_done(struct traffic_scope *scope);
/* Replace a response of /v1/traffic, /v1/traffic/counts or /v1/traffic/findings. */
void own_part_cut(const struct traffic_scope *scope, const struct server_state *s,
                  struct buf *response);
