/* Connections that the agent makes for the server of this host, past all rules of the mesh.
 *
 * A rule can cut the server from an identity issuer or a certificate authority, and nobody could
 * then log in to take it back. The server may not mark its sockets, so it asks the agent once its
 * own connection has failed (fetch_server.agent_socket).
 *
 * Flow:      the page /tunnel looks the name up, connects, answers with 101, and relays bytes until
 *            either side has closed.
 * Safety:    only for root and the account of weft, and only to what destination_is_allowed().
 * Ownership: admin.c owns it. Tunnels end with it.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/str.h"

struct agent_state;
struct serve_request;
struct server_tunnels;

struct server_tunnels *server_tunnels_new(struct agent_state *a);
void server_tunnels_free(struct server_tunnels *all);
/* `to` is HOST:PORT. */
void server_tunnels_open(struct server_tunnels *all, struct serve_request *r, struct str to);
