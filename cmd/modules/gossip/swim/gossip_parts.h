/* Declarations that gossip.c and gossip_stream.c share. */
#pragma once

#include "cmd/modules/gossip/swim/gossip.h"
#include "mesh/base/list.h"
#include "mesh/os/loop.h"

struct gossip {
    struct gossip_options options; /* owns its strings */
    struct swim *swim;
    struct task task;
    struct timer timer;
    struct watch datagrams, listener;
    struct reap reap;
    struct list_node streams;
    size_t accepted; /* open inbound streams */
    uint64_t refused;
    int64_t leave_until_ms; /* 0: not leaving */
    bool is_closed;
};

void gossip_set_timer(struct gossip *g);

/* Send a request over TCP, and pass the response to the swim if it arrives in time. */
void gossip_stream_request(struct gossip *g, const struct addr *to, struct str message,
                           int64_t within_ms);
void gossip_stream_accept(struct gossip *g, int fd); /* takes the descriptor */
void gossip_stream_close_all(struct gossip *g);
