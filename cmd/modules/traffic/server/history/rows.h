/* Adds the rows that the agents have sent in a round (proxy/telemetry/calls/call_summary.h) to the
 * history. */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"
#include "cmd/server/state/state.h"

struct round {
    const struct server_state *server;
    struct history *history;
    /* the results */
    bool has_calls, is_estimated, is_incomplete;
    int64_t oldest_ms; /* of the calls, by the wall clock */
};

/* Between history_begin() and history_age(). */
void rows_add(struct round *r, const struct node *rows);
