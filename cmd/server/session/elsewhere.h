/* What the other servers have answered on one topic about their agents (api/dispatch/peer_query.h).
 * All zero, it stands for a mesh with one server.
 *
 * Ownership: the nodes belong to the query of the other servers.
 */
#pragma once

#include "mesh/format/node.h"

struct elsewhere {
    const struct node **rows; /* one for each host and server, with "host" and "connected" */
    size_t count;
    /* A server is silent. It may have newer reports of any host that is not connected to another.
     */
    bool is_partial;
};

/* A host that is connected to another server. */
struct peer_query_host {
    struct str server_id, server_name;
    bool is_server_stale;
    struct str network, version; /* of its agent */
    int64_t since_ms;
    bool is_agentless;
    const struct node *state;         /* PEER_QUERY_STATES */
    const struct node *subscriptions; /* PEER_QUERY_VIEWERS */
};
