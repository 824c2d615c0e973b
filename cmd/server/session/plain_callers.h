/* Who calls services without mutual TLS, as the agents of these services report it: whom a change
 * of PeerAuthentications would refuse.
 *
 * Flow:      session.c takes the reports; change.c asks before it commits, or for a dry run.
 * Ownership: server.c owns it. It is in memory alone: agents report everything again when they
 *            connect.
 * Threads:   the server's one.
 * Limits:    LIMIT_PLAINTEXT_CALLERS for each host; callers are forgotten PLAIN_CALLERS_KEEP_MS
 *            after their last connection.
 */
#pragma once

#include "cmd/server/session/elsewhere.h"
#include "mesh/format/json_writer.h"

#define PLAIN_CALLERS_KEEP_MS (7 * 86400000ll)

struct addr;
struct arena;
struct object;
struct object_list;
struct plain_callers;
struct registry_host;
struct server_state;

struct plain_callers *plain_callers_new(struct server_state *s);
void plain_callers_free(struct plain_callers *p); /* NULL is fine */

/* Write what this server knows as an array, for `elsewhere` on the writer. */
void plain_callers_export(const struct plain_callers *p, struct json_writer *w, const char *name);

/* Has a caller of this host, which once used plaintext, gone over to mutual TLS? `at` is the
 * caller's address with the port that it calls. */
bool plain_callers_is_mutual(const struct plain_callers *p, const struct elsewhere *elsewhere,
                             struct str host_id, const struct addr *at);

/* Has this host joined since it made a plaintext call, so that its next one has mutual TLS? */
bool plain_callers_has_joined(const struct server_state *s, const struct registry_host *h,
                              int64_t call_ms);

/* Write a JSON object about the change from the documents `before` to those `after`:
 *
 *   callers      those that it refuses; "at" is the called host, and "host" the caller if it is one
 *                of the mesh; "nextIsMutual" says that its new connections have mutual TLS
 *   joined       the same for those that have joined since their last call, and are not refused
 *   unknown      hosts whose agents have not reported since the server started, or may report to a
 *                server that is silent
 *   connections  the number of open connections of these callers
 *   ports        the number of service ports that become strict
 *   containers   how many of these are those of labelled containers
 */
void plain_callers_refused(const struct plain_callers *p, const struct elsewhere *elsewhere,
                           struct object *const *before, size_t before_count,
                           struct object *const *after, size_t after_count, struct buf *json);
/* Count the connections from before the capture of their ports that these policies reset, and name
 * some of their callers. A port that is guarded already has none. */
size_t plain_callers_find_reset(const struct plain_callers *p, const struct elsewhere *elsewhere,
                                const struct object_list *policies, struct arena *a,
                                struct str *callers);
