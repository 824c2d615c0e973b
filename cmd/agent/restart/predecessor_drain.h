/* `weft drain` in the agents that this one has replaced, which still serve their connections.
 *
 * Flow:      handover.c sends each step as "drain STEP PORT". To "count", "finish" and "hold" a
 *            predecessor replies "left PORT NUMBER".
 *            "end KEY HTTP" has the arguments of proxy_end_named().
 * Ownership: handover.c has a struct for each predecessor. It starts zeroed.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"

#define PREDECESSOR_DRAIN_BYTES    32u  /* of a packet */
#define PREDECESSOR_DRAIN_REPLY_MS 1000 /* until then, a missing reply counts as a connection */

struct predecessor_drain {
    struct map ports; /* the bytes of a port that is being drained -> its count; owned */
};

/* ---- in the successor ---- */

struct str predecessor_drain_command(enum port_step step, uint16_t port,
                                     char out[PREDECESSOR_DRAIN_BYTES]);
/* Record a step that was sent. For PORT_COUNT, return the connections that are known to be left. */
unsigned predecessor_drain_note(struct predecessor_drain *d, enum port_step step, uint16_t port,
                                int64_t now_ms);
void predecessor_drain_read(struct predecessor_drain *d, struct str text); /* after "left" */
struct str predecessor_end_command(uint64_t key, bool ends_http, char out[PREDECESSOR_DRAIN_BYTES]);
void predecessor_drain_done(struct predecessor_drain *d);

/* ---- in the predecessor ---- */

void predecessor_end_serve(const struct agent_state *a, struct str text); /* after "end" */
/* Take the step in the text after "drain". Returns the reply, or an empty text. */
struct str predecessor_drain_serve(const struct agent_state *a, struct str text,
                                   char out[PREDECESSOR_DRAIN_BYTES]);
