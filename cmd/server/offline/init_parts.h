/* What weft server init (init.c) shares with weft server join (join.c). */
#pragma once

#include "cmd/server/state/settings.h"

#define SERVER_UNIT "weft-server"

/* The settings of a new server, from the flags and the defaults. */
int init_read_settings(const struct args *a, struct server_settings *s, struct arena *arena,
                       struct err *err) MUST_USE;
int init_check_settings(const struct server_settings *s, struct arena *a, struct err *err) MUST_USE;
/* If `advertise` may lead to another machine, as a balancer does, and there is no link_advertise,
 * set that to an address of this machine. */
void init_link_directly(struct server_settings *s, struct arena *a);
const char *init_make_absolute(const char *path, struct arena *a);
/* Returns a descriptor that holds the lock, or -1. */
int init_lock_folder(const char *dir, struct err *err);
/* Mark the state folder as unfinished. A folder that holds a server is refused. */
int init_claim_folder(const char *state, const char *ini, struct arena *a,
                      struct err *err) MUST_USE;
/* As the server's account, which has to read the file at each start. `path` may be NULL. */
int init_check_readable(const char *flag, const char *path, struct err *err) MUST_USE;
