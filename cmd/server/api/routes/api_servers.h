/* The servers of the mesh, as status, metrics and /v1/servers show them. */
#pragma once

#include "cmd/server/api/routes/routes.h"

struct peer_server;
struct problems;
struct registry_host;

enum server_condition {
    SERVER_UP,
    SERVER_STALE,       /* it answers, and has no contact with etcd */
    SERVER_CUT_OFF,     /* it answers, and has long had none with the writer */
    SERVER_UNREACHABLE, /* it has a lease in etcd, and does not answer */
    SERVER_DOWN,
    SERVER_CONDITIONS,
};

const char *server_condition_name(enum server_condition condition);
/* `peer_query` may be NULL. */
enum server_condition server_condition(const struct server_state *s, const struct peer_server *x,
                                       const struct peer_query *peer_query);
/* Write the servers as the elements of an open array. */
void api_write_servers(const struct api_call *c, struct json_writer *w);
void api_servers_problems(const struct api *api, const struct peer_query *peer_query,
                          struct problems *p);
/* ERR_CONFLICT if hosts may not find this server once it is the only one. Needs
 * PEER_QUERY_CONNECTED.
 */
int api_check_going_alone(struct api_call *c, struct err *err);

/* An Envoy has only the addresses of its join. Is this host one, connected to the server `at`, with
 * no other server among those addresses? */
bool host_has_one_server(const struct api *api, const struct registry_host *h, struct str at,
                         bool is_agent);
size_t hosts_with_one_server(const struct api *api); /* of those that are connected here */
