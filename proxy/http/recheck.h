/* Evaluates an open request or TCP connection again after the rules have changed, so that a
 * WebSocket, a stream or a tunnel does not outlive the right to open it.
 *
 * Flow:      tokens and policies are evaluated at once, on the request as its filters saw it and at
 *            the time when it began. An authorizer is called only if a CUSTOM rule matches and that
 *            provider has not been called for this request. Extensions do not run again. A refusal
 *            sets chain->revoked and wakes the chain's task.
 * Ownership: a check that waits for an authorizer belongs to the chain, and ends with it.
 * Limits:    an authorizer has LIMIT_PENDING_MS to approve; traffic flows meanwhile.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/http/filter.h"

/* Evaluate by the rules of `l`, the listener of a current verdict (admit.h), which may be NULL. The
 * chain must have passed the filters that run before routing. */
void recheck_begin(struct filter_chain *c, const struct listener *l);
void recheck_cancel(struct filter_chain *c); /* harmless if no check is waiting */
