/* What the other servers know of their agents and Envoys, gathered for one request.
 *
 * Flow:      a route names its topics in the table, and runs when all servers have answered or
 *            PEERS_ASK_MS have passed. With one server nothing is asked and the query is NULL,
 *            which all functions take as "nothing elsewhere".
 * Errors:    a server that does not answer is silent. Hosts that are connected nowhere else are
 *            unknown then.
 * Ownership: counted references; the last one cancels a query that is under way.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/session/elsewhere.h"
#include "mesh/format/json_writer.h"

struct api;
struct api_call;
struct map;
struct peer_query;
struct problems;

enum peer_query_topic {
    PEER_QUERY_CONNECTED = 1 << 0, /* which hosts are connected, with their networks */
    PEER_QUERY_STATES = 1 << 1,    /* the same, with their state as /v1/hosts shows it */
    PEER_QUERY_VIEWERS = 1 << 2,   /* the same, with their subscriptions */
    PEER_QUERY_PROBLEMS = 1 << 3,
    PEER_QUERY_CALLERS = 1 << 4,
    PEER_QUERY_PLAINTEXT = 1 << 5,
    PEER_QUERY_TARGETS = 1 << 6,
    PEER_QUERY_GATEWAYS = 1 << 7, /* limits the hosts to those with a gateway */
};

/* The route that answers the others. */
struct peer_query_route *peer_query_route_new(struct api *api);
void peer_query_route_free(struct peer_query_route *r); /* NULL is fine */

/* `host` limits the hosts to the one with this id or name; empty: all. Returns NULL, and never
 * calls `done`, if there is no other server. */
struct peer_query *peer_query_start(const struct api *api, unsigned topics, struct str host,
                                    void (*done)(void *arg), void *arg);
struct peer_query *peer_query_ref(struct peer_query *c);
void peer_query_unref(struct peer_query *c);
/* Run the route of a call, after its query if it needs one. */
void peer_query_run(struct api_call *c);

/* NULL unless the host is connected elsewhere, and more recently than here. */
const struct peer_query_host *peer_query_host(const struct peer_query *c, struct str host_id);
const struct map *peer_query_hosts(const struct peer_query *c); /* those, by id; or NULL */
size_t peer_query_host_count(const struct peer_query *c);       /* of those */
bool peer_query_is_partial(const struct peer_query *c);
/* The rows of PEER_QUERY_CALLERS, PEER_QUERY_PLAINTEXT or PEER_QUERY_TARGETS. */
struct elsewhere peer_query_rows(struct peer_query *c, enum peer_query_topic topic);
/* Add those problems and notes of the other servers that `p` lacks, each with its server's name.
 * Their codes live as long as the query. */
void peer_query_add_problems(struct peer_query *c, struct problems *p);
/* The member "silentServers", if there are any. */
void peer_query_write_silent(const struct peer_query *c, struct json_writer *w);
/* Why a server is silent, or NULL. */
const char *peer_query_silence(const struct peer_query *c, struct str server_id);
