/* Keeps a running server in step with the shared settings (cmd/server/state/mesh_settings.h).
 *
 * Flow:      a server that started with a higher settings_serial has the writer store its values.
 *            When the row changes, every server takes the metrics token from it. Other settings are
 *            read at the start only, so a server whose values differ raises a problem. The writer
 *            replaces a lower level of an earlier release, once no such server is left.
 * Ownership: server.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct settings_follower;

/* `proposal` is that of mesh_settings_open. */
struct settings_follower *settings_follower_new(struct server_state *s, struct str proposal,
                                                struct err *err) MUST_USE;
void settings_follower_free(struct settings_follower *f); /* NULL is fine */
