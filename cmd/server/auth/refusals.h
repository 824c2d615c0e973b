/* Audit rows of refused requests. Any server refuses, and only the writer can write the row.
 *
 * Errors:  a row that cannot be written, or handed to the writer, is logged instead.
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/peers/peers.h"

struct ledger_audit;

void refusals_add_route(struct server_state *s, struct peer_route *route); /* the caller keeps it */
/* The action is "refused". */
void refusals_write(const struct server_state *s, const struct ledger_audit *audit);
