/* What the other servers have answered on one topic about their agents (api/peer_query.h). All
 * zero, it stands for a mesh with one server.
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
