/* Serves Consul's discovery API from the agent's listings, with blocking queries.
 *
 * The agent has one index, which rises with each change of the listings. A request with the current
 * index waits until its own answer changes. With consul_previous, the answer also has what that
 * Consul knows, and the index is the sum of both, so it rises with either.
 *
 * Flow:      consul.c passes each request that it admits. Nothing runs while nothing changes.
 * Ownership: free the reader after the listener, whose requests it holds.
 * Errors:    a request whose answer is not known waits, and then gets 500, never a shorter list.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"
#include "proxy/rpc/serve.h"

struct consul_reader *consul_reader_new(struct agent_state *a);
void consul_reader_free(struct consul_reader *r); /* NULL is fine */

/* Answer a request, now or later. Returns false if it is not for the discovery API. */
bool consul_reader_handle(struct consul_reader *r, struct serve_request *q);
/* The listings may have changed. NULL is fine. */
void consul_reader_follow(struct consul_reader *r);
/* End all waiting, now and from now on, so that clients turn to the successor. */
void consul_reader_retire(struct consul_reader *r);
/* Take over the writes that a predecessor has not repeated. */
void consul_reader_reload(struct consul_reader *r);

/* Repeat an accepted write at consul_previous, if that is set. */
void consul_reader_copy_write(struct consul_reader *r, const struct serve_request *q);
/* Repeat the beginning or the end of a drain there. Returns false if that is not set. */
bool consul_reader_copy_drain(struct consul_reader *r, struct str id, bool is_drained);
/* Let consul_previous answer a request. Returns false if that is not set, and for a container that
 * writes or could not reach it. */
bool consul_reader_relay(struct consul_reader *r, struct serve_request *q);
