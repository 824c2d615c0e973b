/* What the files of this folder share. */
#pragma once

#include "cmd/server/peers/peers.h"

/* What a call and a question to all servers have in common. */
struct peer_call {
    void (*cancel)(struct peer_call *call);
    struct list_node link;
};

struct peers {
    struct server_state *server;
    struct peer_server self;
    struct list_node routes;
    struct list_node calls, gatherings;
};
