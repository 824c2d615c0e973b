/* The items of a query (proxy/telemetry/calls/record_query.h) that are no records of requests.
 *
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/buf.h"

struct agent_state;
struct record_query;

/* Write the response to "trials": the callers that policies on trial would have refused. Or to
 * "outside": the addresses at which programs listen for other hosts, and that are no service's. A
 * host without the query's service has no item. */
void host_items_write(struct agent_state *a, const struct record_query *q, struct buf *json);
/* Add the connections from before the capture of their ports to a response to "kinds" or
 * "edges". */
void host_items_add_older(struct agent_state *a, const struct record_query *q, struct buf *json);
