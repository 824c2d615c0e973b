/* GET /v1/traffic: who calls whom, now and in the last hour.
 *
 * Flow:      the first reader starts rounds, in which the agents of all servers are asked what has
 *            ended since the last (session/requests.h). The first round brings what they still
 *            remember. TRAFFIC_LINGER_MS after the last reader the rounds stop and the edges are
 *            freed, unless server.ini has keep_traffic.
 * Ownership: each server has its own edges, in memory alone.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "cmd/server/traffic/edges.h"

#define TRAFFIC_LINGER_MS 600000

struct questions;
struct serve_request;
struct traffic;

struct traffic *traffic_new(struct server_state *s, struct questions *questions);
/* After the faces of the API, and before the questions. NULL is fine. */
void traffic_free(struct traffic *t);
/* Respond, at once or after the next round. The filter is copied. */
void traffic_reply(struct traffic *t, struct serve_request *r, const struct edges_filter *filter);
