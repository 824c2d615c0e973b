/* The question whether visitors reach a port of a Gateway, and its answer. The server judges that
 * in cmd/server/api/problems/listening.h. */
#pragma once

#include "mesh/kinds/object.h"

/* A port that the hosts of a Gateway are to open. */
struct listening_port {
    const struct object *gateway; /* one of Istio, by which the hosts are selected */
    uint32_t number;
    struct str bind;
    uint64_t revision;          /* of the document that asks for it */
    struct object_list derived; /* the Gateways that are derived from it */
};

/* From the worst to the best. */
enum listening_state {
    LISTENING_NO_HOST,
    LISTENING_AWAY,
    LISTENING_BEHIND, /* the host lacks the revision */
    LISTENING_LEFT_OUT,
    LISTENING_NO_PORT,
    LISTENING_PENDING, /* it lacks the revision, which is new */
    LISTENING_OPEN,
};

struct listening {
    enum listening_state state;
    struct str why; /* it is not open */
};
