/* The adaptive balancer: least request, which also avoids endpoints that fail or are slow.
 *
 * Flow:      adaptive_pick chooses by least request, and may replace an endpoint that has a fault.
 *            The caller reports the call with adaptive_begin and adaptive_end. Each endpoint
 *            remembers which of its last calls failed and which were late, and adaptive_review.c
 *            compares that with its peers.
 * Rules:     an endpoint has a fault only if chance does not explain the difference. Until then
 *            latency has no influence, so healthy endpoints share the calls evenly.
 * Failing:   the endpoint gets a call if the peer is overloaded, or as a trial (endpoint_health.h).
 *            So does one that the servers have marked.
 * Slow:      the endpoint passes a part of its calls to the other of the two endpoints that least
 *            request has compared. An endpoint is one of those two in 2 of n picks, so slowness
 *            gives none more than twice its even share. One that has stopped answering is
 *            treated as failing, until its next answer.
 * Ownership: struct adaptive_call is embedded in its owner, who ends it before the pick.
 * Threads:   the record of an endpoint is shared by all workers, without a lock. Two updates at the
 *            same moment can lose one sample, which does no harm.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/base.h"
#include "mesh/base/list.h"
#include "proxy/upstream/health/endpoint_health.h"

struct balance_tried;
struct cluster;
struct cluster_view;
struct endpoint_block;

/* BIT(fault) is the matching enum endpoint_cause */
enum adaptive_fault { FAULT_FAILING, FAULT_SLOW, FAULTS };

#define ADAPTIVE_HISTORY 64u /* calls */

struct call_history {
    atomic_ullong bad; /* one bit for each call, the latest lowest */
    atomic_uint count;
};

/* What the balancer knows about one endpoint. */
struct adaptive_record {
    struct call_history history[FAULTS];
    atomic_uint answered, declined; /* one bit for each call that has ended, the latest lowest */
    _Atomic float median_ms;        /* of its calls; 0: unknown */
    _Atomic float turn_ms; /* the median of a call's time, divided by the calls then outstanding */
    _Atomic float latency_ms; /* of its last few answers */
    _Atomic float mean_ms;    /* of about ADAPTIVE_HISTORY calls */
    /* how long its last unanswered call waited before it was abandoned; 0: there was none */
    _Atomic float patience_ms;
    _Atomic float credit; /* with FAULT_SLOW: it keeps a call whenever this reaches 1 */
    /* the start of a late call, if the endpoint has not answered since; or 0 */
    atomic_llong awaited_since_ms;
    atomic_uint given_up; /* calls abandoned since its last answer */
    atomic_bool needs_review;
    /* set by adaptive_review.c */
    _Atomic float peers_ms;   /* the median of its group; 0: unknown */
    _Atomic float usual_ms;   /* its median without a queue: falls at once, and rises slowly */
    _Atomic float settled_ms; /* its median before any sudden change; 0: unknown */
    atomic_llong settled_at_ms;
    _Atomic float failure_rate; /* if it fails or is silent */
    _Atomic float kept; /* with FAULT_SLOW: the part of its calls that it keeps; 0: it is silent */
    atomic_uint shown_fault;         /* the reason shown to users: this fault, */
    atomic_uint shown_bad, shown_of; /* in shown_bad of the last shown_of calls */
    _Atomic float shown_limit_ms;    /* after which those calls were late */
    /* The last period with a fault. Good trials end the avoidance before a review ends the fault,
     * so until then until_ms is the time of the last trial, or 0. */
    atomic_llong since_ms, until_ms;
};

/* One request or connection, from the pick to its result. All zero: it is not observed. */
struct adaptive_call {
    struct list_node link; /* in view->young_calls, unless it has been found late or old */
    struct endpoint_block *block;
    int64_t began_ms;
    unsigned setbacks;
    unsigned outstanding; /* at the endpoint when it began, itself included */
    bool is_trial, is_late;
    bool has_head; /* set by the owner: the response has begun, so the endpoint does not hang */
};

enum adaptive_result {
    ADAPTIVE_SERVED,
    ADAPTIVE_DECLINED,  /* 4xx or a redirect: not a failure, but not a latency sample either */
    ADAPTIVE_FAILED,    /* 5xx, 429, or an answer that broke off */
    ADAPTIVE_ABANDONED, /* the caller left or a timeout passed before the answer */
    ADAPTIVE_UNKNOWN,   /* the call says nothing about the application */
};

/* Like balance_pick. */
size_t adaptive_pick(struct cluster_view *v, const struct cluster *c, uint64_t *rng,
                     const struct balance_tried *tried, bool *is_trial);

/* Observe a request, or a connection, whose result is its first byte. */
void adaptive_begin(struct adaptive_call *call, struct cluster_view *v, struct endpoint_block *b,
                    bool is_trial);
/* Harmless if the call is not observed, or has ended. */
void adaptive_end(struct adaptive_call *call, enum adaptive_result result, int64_t now_ms);
enum adaptive_result adaptive_result_of(unsigned http_status);

/* A call that takes longer is late. 0: unknown. */
float adaptive_limit_ms(const struct adaptive_record *r);

/* True if queueing at this endpoint and its peers explains a wait of `waited_ms`. */
bool adaptive_is_overloaded(const struct adaptive_record *r, int64_t waited_ms);

/* adaptive_review.c: decide which of the usable endpoints have a fault. */
void adaptive_review(struct cluster_view *v);
