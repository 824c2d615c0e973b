/* What the server knows of the traffic: the history of the last eight days, and the anomalies found
 * in it.
 *
 * Flow:      in rounds, the agents of all servers are asked what they have counted since the last
 *            one (session/requests.h). Rounds come faster while somebody reads. With keep_traffic
 *            off, the first reader starts them, and TRAFFIC_LINGER_MS after the last one they stop
 *            and the history is discarded.
 * Ownership: each server has its own copy, in memory and in a file (history_file.h). So any server
 *            can fail, and the store is not involved.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/traffic/server/history/counts.h"
#include "cmd/modules/traffic/server/history/edges.h"
#include "cmd/server/state/state.h"

#define TRAFFIC_LINGER_MS 600000

struct api;
struct registry_host;
struct traffic;

struct traffic_query {
    enum { TRAFFIC_EDGES, TRAFFIC_COUNTS, TRAFFIC_FINDINGS } kind;
    struct edges_filter filter; /* of edges */
    struct counts_query counts; /* findings have only its range */
    struct str own;             /* the namespaces of a caller who reads only these, or empty */
};

void *traffic_new(struct api *api, struct err *err);
void traffic_free(void *state);
struct traffic *traffic_of(const struct server_state *s); /* NULL while it is not open */
/* Respond, at once or after the next round. The query is copied. */
void traffic_reply(struct traffic *t, struct serve_request *r, const struct traffic_query *q);
/* Begin a round for traffic_history(), unless the last is recent. `t` may be NULL. */
void traffic_refresh(struct traffic *t);
/* Write the members of /v1/status about the traffic, if the server collects it. */
void traffic_write_status(const struct server_state *s, struct json_writer *w);
/* True if the unhealthy instances of a host may just be restarting: each was serving recently, and
 * another instance of its service takes the calls. */
bool traffic_may_restart(const struct server_state *s, const struct registry_host *h);
/* Write the member `notListening` of a host, as of the last round. */
void traffic_write_not_listening(const struct server_state *s, const struct registry_host *h,
                                 struct json_writer *w);
/* The history as of the last round, for bypass.h, or NULL. `t` may be NULL. */
const struct history *traffic_history(const struct traffic *t);
void traffic_metrics(const struct server_state *s, struct buf *out);
/* Fill an empty map with the services whose last request from a gateway, within an hour, got 502,
 * 503 or 504 from an agent: NAMESPACE/NAME -> its struct history_key. `t` may be NULL. */
void traffic_list_unanswered(const struct traffic *t, struct map *out);
