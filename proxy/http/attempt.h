/* One try of an exchange at one endpoint.
 *
 * Flow:      exchange.c opens it; it chooses an endpoint, gets a connection (upstream.c) and then a
 *            stream on it. Its notes go to the exchange's task.
 * Ownership: a part of the exchange, which has one at a time; attempt_close releases everything.
 * Limits:    the route's per-try timeout.
 */
#pragma once

#include "proxy/http/lost_flow.h"
#include "proxy/upstream/health/dial_watch.h"

struct exchange;

struct attempt {
    struct exchange *exchange;
    struct worker *worker;
    struct upstream_wait wait;
    struct timer timer; /* per try */
    struct picked to;
    struct adaptive_call observed;
    struct dial_watch watch;
    struct stream *stream; /* NULL until connected */
    struct breaker *counted; /* for upstream_request_end */
    bool head_sent, reused, timed_out;
    bool is_silent; /* its connection is, and another one is likely to answer */
    bool is_answered; /* the head of the application's response has arrived */
    bool is_judged;   /* the verdict on the endpoint has been reported */
    int64_t started_ms;
    struct lost_flow lost_flow;
};

/* OUTCOME_NONE: under way, else why it cannot begin. `fresh`: not on a pooled connection. */
enum outcome attempt_open(struct exchange *x, bool fresh);
/* The connection is there: open a stream. Not OUTCOME_NONE: it is gone again, or the cluster has too many requests. */
enum outcome attempt_connect(struct attempt *a);
/* The response head has arrived. A success is judged only at its end, because the body may break
 * off or stall, and gRPC has its status in the trailers. */
void attempt_answered(struct attempt *a);
void attempt_close(struct attempt *a, enum outcome why);

/* Does its request only read (RFC 9110 9.2.1)? */
bool attempt_is_safe(const struct attempt *a);
bool attempt_has_own_connection(const struct attempt *a); /* which carries no other request */
bool attempt_is_pinned(const struct attempt *a); /* it goes through a gateway: pinned.h */
/* The connection of its stream takes no further request. False: it was ending already. */
bool attempt_retire_connection(struct attempt *a);
/* The attempt has failed. If its own connection is retransmitting the request, that ends. */
void attempt_withdraw(struct attempt *a);
