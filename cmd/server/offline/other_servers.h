/* A restored server runs alone. While another server of its mesh runs, both would accept changes.
 *
 * Flow:      the backup and the database that it replaces each list servers, and name a prefix in
 *            etcd. A server runs if its port for the other servers is open, or if it has a lease
 *            there.
 * Errors:    ERR_CONFLICT names a server that runs. What cannot be read or reached shows none.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

struct arena;
struct store_image;

/* `key` is the contents of the image's store.key, or empty. `work` is a folder for a scratch file.
 */
int other_servers_check(struct store_image *image, struct str key, const char *work,
                        struct err *err);
/* The same for the state folder `dir`, whose store_lock the caller has. */
int other_servers_check_folder(const char *dir, const char *work, struct err *err);
/* What shows that a server of that folder's mesh runs; empty if nothing does. */
struct str other_servers_find(const char *dir, const char *work, struct arena *a);
/* Note in the new `database` that the servers that shared `former` must stop when they meet it. */
int other_servers_supersede(const char *database, struct store_image *former, struct err *err);
/* The same for the database of a state folder, if it can be read. */
int other_servers_supersede_folder(const char *database, const char *dir, struct err *err);
bool other_servers_share_folder(const char *dir); /* its database is a copy of etcd */
