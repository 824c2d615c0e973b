/* The steps of weft server join (join.c) in a mesh whose etcd weft runs. The server adds its member
 * by itself when it starts. */
#pragma once

#include "cmd/server/storage/own_member.h"

struct node;

struct held_ports {
    int fds[3];
    size_t count;
};

/* Check etcd's version and the way to the ports of all servers, as the server's `answer` has them.
 * Then listen on this machine's ports, so that the servers can try them. */
int join_cluster_check(const struct own_member *m, const struct node *answer,
                       struct held_ports *ports, struct err *err) MUST_USE;
void join_cluster_release(struct held_ports *ports);
/* Write this machine's certificate from the authority in `answer`, and name it in the settings. */
int join_cluster_certify(const struct own_member *m, const struct node *answer,
                         struct etcd_settings *etcd, struct err *err) MUST_USE;
/* Wait until the member of the server that was started votes. */
int join_cluster_await(struct own_member *m, struct err *err) MUST_USE;
