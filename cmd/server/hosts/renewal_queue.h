/* Requests for certificates wait for the next turn of the loop, so that those which arrived during
 * a commit share the next one.
 *
 * Ownership: server.c owns the queue, and frees it after the ports. A request leaves it when it is
 *            answered, or when its caller is gone.
 * Limits:    a turn takes ENROL_RENEWALS_MAX requests, and fewer if they are large.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct renewal_queue;
struct serve_request;

struct renewal_queue *renewal_queue_new(struct server_state *s);
void renewal_queue_free(struct renewal_queue *q); /* NULL is fine */
void renewal_queue_add(struct renewal_queue *q, struct serve_request *r, struct str host_id);
