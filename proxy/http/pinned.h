/* HTTP connections through a gateway between networks. The gateway cannot read requests, so it
 * chooses an instance only once for each connection, which is then pinned to that instance. The
 * only way to balance again is to end the connection, after the requests in progress.
 *
 * Flow:      the caller's agent ends it if a request was not delivered (unsent.h), and repeats that
 *            on a new connection. It also ends it after a server error, and when it is old. The
 *            instance's agent does the same for callers that do not, such as Istio's sidecars.
 * Threads:   the worker's.
 */
#pragma once

#include "mesh/base/base.h"

/* Limit (Proxy): Age of an HTTP connection through another network's gateway that has carried 50
 * requests. On a long path it is 100 times the duration of the handshake.
 * If exceeded: It takes one more request, and the gateway balances the next connection. */
#define PINNED_BUSY_MS 10000
/* Limit (Proxy): Age of any HTTP connection through another network's gateway.
 * If exceeded: It takes one more request. */
#define PINNED_QUIET_MS 300000
/* Limit (Proxy): Connections through gateways between networks that a worker ends each second
 * because of server errors.
 * If exceeded: Further ones stay open, so that an overloaded service gets no more handshakes. */
#define PINNED_ENDS_PER_S 20

struct attempt;
struct client;
struct exchange;
struct http_head;

struct pinned_times {
    int64_t began_ms, ready_ms; /* of its handshake */
};

/* Handshakes delay about one request in a hundred, unless the connection is seldom used. */
bool pinned_is_old(struct pinned_times t, uint64_t requests, int64_t now_ms);

/* ---- at the caller, for an endpoint with `is_gateway` ---- */

/* The attempt has opened its stream, on a connection with these times. */
void pinned_note_request(struct attempt *a, struct pinned_times t);
void pinned_note_response(struct attempt *a, unsigned status);
/* The instance has not received the request. That says nothing about the gateway. */
void pinned_note_unsent(struct attempt *a);

/* ---- at the instance ---- */

/* May this connection have come through a gateway? Only other agents tell their network. */
bool pinned_is_client(const struct client *c);
/* Have a sidecar repeat a request that was not delivered, in reply to which `answer` is sent. */
void pinned_ask_repeat(const struct exchange *x, struct http_head *answer);
/* Call this before the head of a response is sent to such a client. */
void pinned_review_client(struct exchange *x);
