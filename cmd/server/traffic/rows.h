/* Adds the rows that the agents have sent in a round (proxy/telemetry/call_summary.h) to the edges
 * and to the history. */
#pragma once

#include "cmd/server/state/state.h"
#include "cmd/server/traffic/history.h"

struct round {
    const struct server_state *server;
    struct edges *edges;
    struct history *history;
    const struct node *silent; /* the hosts that have missed the round before; may be NULL */
    /* the results */
    bool has_calls, is_estimated, is_incomplete;
    int64_t oldest_ms; /* of the calls, by the wall clock */
};

/* Between edges_begin() and history_begin(), and history_age(). */
void rows_add(struct round *r, const struct node *rows);
/* Fill new edges with the last hour of a history, after edges_begin(). */
void rows_restore(struct edges *edges, const struct history *h);
