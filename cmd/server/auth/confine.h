/* What the editor of some namespaces may change.
 *
 * A document must be in one of the editor's namespaces, and must not reach beyond them: to the
 * names, addresses, gateways or Credentials of others, or to the files, sockets and environment of
 * a host. docs/guides/teams.md summarizes the rules, and the row of each field has its own.
 *
 * These checks tell the editor why a document is refused. Who owns a short name, a gateway's host,
 * a port or a label is decided again where each is resolved, for documents of any origin.
 *
 * Flow:    change.c calls confine_change() for each change that an editor makes.
 * Errors:  findings with the code FIND_DENIED.
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct derivation;
struct findings;
struct object;
struct object_list;
struct validate_index;

struct confinement {
    const struct server_state *server;
    const struct validate_index *stored;
    struct object *const *objects; /* the same documents, without derived ones */
    size_t object_count;
    const struct derivation *derivation; /* of these */
    struct str namespaces;               /* with commas */
};

/* Has an administrator taken the stored document out of the editors' hands? NULL is fine. */
bool confine_is_locked(const struct object *stored);

/* The last `deletion_count` of the objects are deleted, the others written. A document that equals
 * the stored one is checked only for its namespace, so what an administrator has applied can stay
 * in an editor's files. */
void confine_change(const struct confinement *limits, const struct object_list *objects,
                    size_t deletion_count, struct findings *f);
/* A team's part of a host. */
struct confine_share {
    struct confine_share *next;
    struct str ns, host;
};

/* Record the teams that must keep to their part of a host, although the change takes a route of
 * another namespace from it. Call it before any change is committed. `namespaces` is empty for one
 * that no editor of some namespaces makes. `ended` gets the parts that the change ends. */
int confine_keep_shares(const struct confinement *limits, const struct object_list *objects,
                        size_t deletion_count, struct arena *a, struct confine_share **ended,
                        struct err *err) MUST_USE;
/* Forget these once the change is committed. After a failure, which is logged, they still hold. */
void confine_end_shares(const struct server_state *s, const struct confine_share *ended);
/* Refuse an editor's document whose kind is for administrators, unless it is unchanged. */
void confine_refuse_kind(const struct validate_index *stored, const struct object *o,
                         bool is_deleted, struct findings *f);
