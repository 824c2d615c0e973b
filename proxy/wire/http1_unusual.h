/* Finds the requests of programs that speak something like HTTP, and that a proxy cannot forward
 * without changing their meaning.
 *
 * Flow:      http1_in.c offers such a request, and any malformed one, to the owner of the
 *            connection, who may relay it as bytes (proxy/downstream/conn_unusual.c).
 * Threads:   pure.
 */
#pragma once

#include "proxy/wire/http.h"

/* Is the request for a forward proxy, or does it need its connection for itself? */
bool http1_is_unusual(const struct http_head *h);
/* Could two servers disagree on the length of the request that begins with `text`, which may be
 * malformed or incomplete? No program needs such a request, so it is never relayed. */
bool http1_may_have_two_lengths(struct str text);
