/* Root divides a state folder between the accounts of the server and the agent.
 *
 * With a server, the folder is the server's, with mode 0711 and private entries, and only agent/ is
 * the agent's. Without one, all of it is the agent's.
 *
 * The accounts may change the folder meanwhile. So the work is done by descriptors, follows no
 * symbolic link below the folder, and leaves out what may be a hard link to another user's file.
 *
 * Errors:    struct err for the folder itself. An entry that keeps its owner is a warning on
 *            standard error. A call that was interrupted can be repeated.
 */
#pragma once

#include "mesh/os/owner.h"

/* Both create the folder if it is absent. The database is the last file that the server gets. */
int state_owner_set_server(const char *dir, const struct owner *to, struct err *err) MUST_USE;
int state_owner_set_agent(const char *dir, const struct owner *to, struct err *err) MUST_USE;

/* owner_open() for the agent's files, in a folder that may be the server's. */
int state_owner_open_agent(const char *name, const char *dir, bool is_default, struct owner *out,
                           struct err *err) MUST_USE;
