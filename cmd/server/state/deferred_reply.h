/* The response to a request whose commits are deferred (store/store.h).
 *
 * Flow:      the handler responds to a stand-in, before store_defer_end. The client gets that
 *            response when etcd has all that was queued by then, or else the error. A refusal waits
 *            too, because it may rest on a queued change.
 * Ownership: the stand-in borrows the texts of the request, and is gone with its response.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "proxy/rpc/serve.h"

/* Returns the stand-in; with one server, `r` itself. */
struct serve_request *deferred_reply(const struct server_state *s, struct serve_request *r);
