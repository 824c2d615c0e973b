/* Which servers have the file root.key, in a mesh whose root key is not shared.
 *
 * Flow:      each server asks all others every few seconds. The writer stores changes in the row
 *            /root-key-holders, so that the answer is known for a server that is down, too.
 * Ownership: server_parts.c owns it. Texts live in the caller's arena.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

struct peer_server;
struct problems;
struct rotation;
struct server_state;

struct key_holders *key_holders_new(struct server_state *s, struct rotation *rotation);
void key_holders_free(struct key_holders *h); /* NULL is fine */

/* Their names, sorted and with commas; empty if there is none, or the key is shared. */
struct str key_holders_names(const struct server_state *s, struct arena *a);
/* ERR_CONFLICT if the mesh would lose a root's key with this server. */
int key_holders_check_removal(const struct server_state *s, const struct peer_server *leaving,
                              struct err *err) MUST_USE;
/* Add a note on where the key is, unless it is shared. */
void key_holders_note(const struct server_state *s, struct problems *p);
