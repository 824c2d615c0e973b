/* Runs a function of cmd/operation for a request, as its command would.
 *
 * Flow:      the function runs on a thread of its own. Each of its calls to the API is posted to
 *            the loop, and enters there as a request of the same client. So it has exactly the
 *            client's rights, reaches the writer like any other, and names the client in the
 *            history and the audit log. Its messages and its exit code become the response.
 * Ownership: the operation ends with its response. If the client leaves, its next call or pause
 *            fails, and what it has stored stays. A watch is an operation without a response. It
 *            outlasts the request that has started it, and ends with its server at the latest.
 * Threads:   functions that take `user` on the operation's thread, and the others on the loop.
 * Limits:    OPERATIONS_MAX, OPERATION_WATCHES_MAX.
 */
#pragma once

#include "cmd/operation/change_order.h"
#include "cmd/server/api/call/api_call.h"

/* Limit (Servers): Requests for sites and callers that a server works on at one time.
 * If exceeded: 503. */
#define OPERATIONS_MAX 32u

/* Limit (Servers): Changes of sites that a server watches at one time.
 * If exceeded: A further one is undone only while its author waits. */
#define OPERATION_WATCHES_MAX 128u

/* The parameters that every operation knows. */
#define OPERATION_QUERY "dryRun", "message", "wait"

/* A copy of what the request has asked for. A watch has only a `body`. */
struct operation_input {
    const char *params[4]; /* as in struct api_call */
    const struct node *body;
    struct order_options options; /* from the query */
};

/* Returns an exit code. */
typedef int operation_fn(const struct api_user *user, const struct operation_input *in);

void operation_start(struct api_call *c, operation_fn *run);

/* Start a watch over the revision that the request has made. */
void operation_start_watch(struct api_call *c, int64_t revision, const struct node *input,
                           operation_fn *run);
/* Returns false if there is no such watch that the caller may end. */
bool operation_end_watch(struct api_call *c, int64_t revision);
void operation_end_watches(struct api *api);

/* Put the members of a response to a change into the response. Its findings become warnings. */
void operation_show_change(const struct api_user *user, const struct node *change);
/* Set one member of the response to a copy of `value`. */
void operation_show(const struct api_user *user, struct str name, const struct node *value);
