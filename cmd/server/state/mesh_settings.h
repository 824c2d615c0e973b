/* The settings that must be equal on all servers, and the metrics token: the row /settings.
 *
 * Flow:      with the store in SQLite, server.ini and metrics.token are the truth, and the row
 *            follows them at each start. On etcd the row is the truth, and a server whose files
 *            contradict it does not start, unless its settings_serial is higher than the row's.
 *            settings_follower.h then has the writer store its values.
 * Ownership: texts live in the caller's arena.
 * Errors:    ERR_CONFLICT names the setting, both values and the remedy.
 */
#pragma once

#include "cmd/server/state/settings.h"

struct ledger_audit;
struct revisions;
struct store;

#define MESH_SETTINGS_ROW    "/settings"
#define SERVER_METRICS_TOKEN "metrics.token" /* below the state folder, mode 0600 */

/* Before mesh_settings_open: ERR_CONFLICT if root_namespace would end mesh-wide documents. */
int mesh_settings_check_root(struct store *s, const struct revisions *r,
                             const struct server_settings *settings, struct arena *a,
                             struct err *err) MUST_USE;
/* At the start. *proposal is the row that the writer has to store; empty if there is none. */
int mesh_settings_open(struct store *s, const struct server_settings *settings, struct arena *a,
                       struct str *proposal, struct err *err) MUST_USE;
/* For a server that joins: replace the shared settings by those of the row. */
int mesh_settings_take(struct store *s, struct server_settings *settings, struct arena *a,
                       struct err *err) MUST_USE;
/* ERR_CONFLICT if the row has other values. */
int mesh_settings_compare(struct store *s, const struct server_settings *settings, struct arena *a,
                          struct err *err) MUST_USE;
/* On the writer. Nothing changes unless the proposal has a higher serial than the row. */
int mesh_settings_store(struct store *s, struct str proposal, const struct ledger_audit *audit,
                        struct err *err) MUST_USE;

/* Did an earlier release run this mesh with another behaviour? See mesh/schema/level.h. */
bool mesh_settings_has_other_level(struct store *s, struct arena *a);
/* On the writer: store level 0.8, with an audit row. */
int mesh_settings_raise_level(struct store *s, int64_t now_ms, struct arena *a,
                              struct err *err) MUST_USE;

int mesh_settings_token(struct store *s, struct arena *a, struct str *token,
                        struct err *err) MUST_USE;
/* Write the row's token to metrics.token, if this server has that file or serves metrics. */
int mesh_settings_write_token(struct store *s, const struct server_settings *settings,
                              struct arena *a, struct err *err) MUST_USE;
