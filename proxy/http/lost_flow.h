/* Finds out whether the pooled connection of a request is lost, as when a firewall has forgotten
 * the flow, or whether the whole path is down, which the request waits out.
 *
 * Flow:      while the request stays unacknowledged after a retransmission timeout, a new
 *            connection to the same endpoint is made. If that works, the request is repeated where
 *            that is allowed. Otherwise its connection is given up once further retransmissions,
 *            between two new connections that work, have gone unanswered.
 *            A request that cannot be repeated has a silent connection confirmed first, if its
 *            client has just connected: without the mesh, that would have tested the path too.
 * Ownership: a part of the attempt.
 */
#pragma once

#include "proxy/upstream/upstream.h"

struct attempt;

enum confirmation { CONFIRMATION_NONE, CONFIRMATION_AWAITED, CONFIRMATION_OVER };

struct lost_flow {
    enum confirmation confirmation;
    struct timer confirmation_timer; /* wakes the exchange */
    int64_t asked_ms;
    int probe_after_s; /* of the connection before that */
    struct task task;
    struct timer timer;
    struct upstream_wait *probe; /* owned; NULL: none is under way */
    int64_t sent_ms;
    int64_t doubted_ms; /* a connection that is established after this shows that the path works */
    unsigned timeouts_then; /* when it first worked; 0: it has not yet */
    bool is_last_doubt;
};

/* The attempt's wait is done. Is its connection still being confirmed or replaced? */
bool lost_flow_delays(struct attempt *a);
/* The request of the attempt is about to be sent on a connection that was used before. */
void lost_flow_watch(struct attempt *a);
void lost_flow_stop(struct attempt *a); /* harmless if it does not watch */
