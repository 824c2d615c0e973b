/* Calls that wait for the application of this host while a deploy replaces it.
 *
 * Flow:      a request or a TCP connection is held when it asks for its connection to the
 *            application. It has passed the policies by then, its timeouts keep running, and its
 *            body stays unread. After the release, calls go on in their order, one at a time, so
 *            that they do not overflow the application's listen queue.
 * Errors:    none. A call beyond a limit goes to the application, as it would without a hold.
 * Threads:   the worker's. proxy_hold_port() and proxy_release_port() post to each worker.
 * Limits:    HOLD_MS, HOLD_CALLS_MAX. Nothing more is held while the worker's buffers are scarce.
 */
#pragma once

#include "mesh/base/base.h"

/* Limit (Proxy): Time for which `weft deploy` holds a call.
 * If exceeded: It goes to the application, and fails if that does not listen. */
#define HOLD_MS 60000
/* Limit (Proxy): Calls to one port that a worker holds during `weft deploy`.
 * If exceeded: Further ones go to the application, and fail if it does not listen. */
#define HOLD_CALLS_MAX 4096u
/* Limit (Proxy): Wait of `weft deploy` for streams and TCP sessions while it holds other calls.
 * If exceeded: The command runs, and they end when the application stops. */
#define HOLD_STREAMS_MS 5000

struct upstream_wait;
struct worker;

void hold_begin(struct worker *w, uint16_t port);
/* Does this worker still count as serving requests from before the hold? If so, `with_streams` says
 * whether streams are among them. */
bool hold_is_finishing(struct worker *w, uint16_t port, bool *with_streams);
/* Those requests have ended. This closes the idle connections to the application. */
void hold_note_finished(struct worker *w, uint16_t port);
void hold_release(struct worker *w, uint16_t port);

/* Hold the waiter if its port is held. upstream_proceed() is then called for it later. */
bool hold_take(struct upstream_wait *wait);
void hold_forget(struct upstream_wait *wait); /* of one that is held */
void holds_close(struct worker *w);
