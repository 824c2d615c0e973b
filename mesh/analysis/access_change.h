/* Whether replacing one version of a document by another can give anybody access.
 *
 * The answer comes from the two versions, so it also holds for hosts that are away or join later.
 * It errs towards yes: a difference counts unless it is known to be harmless.
 *
 * Flow:      a rollback asks about each document that it restores. A change takes access away if
 *            the answer for its reverse is yes.
 * Ownership: struct access_others starts zeroed, but for `root_namespace`.
 * Threads:   any.
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/kinds/object.h"

/* The documents around the one that changes. An ALLOW policy may go if another guards its
 * workloads afterwards, and may come if none did before. A site's restrictions may go with it. */
struct access_others {
    struct str root_namespace; /* empty: not known */
    struct map guarded;        /* afterwards: the set of namespaces and selectors */
    struct map served;         /* afterwards: the set of the hosts of Gateways, and of sites */
    struct arena *arena;       /* NULL: the documents in force before are not known */
    struct map guards;         /* before: a namespace, label or value -> the count of policies */
    struct map sites;          /* before: a site -> its hosts */
};

/* Add a document that is in force afterwards. */
void access_others_add(struct access_others *others, const struct object *o);
/* Add one that is in force before. Whoever sets `arena` adds all of them. */
void access_others_add_former(struct access_others *others, const struct object *o);
/* Decode a stored document for these two. NULL if they have no use for it, or it is invalid. */
const struct object *access_others_decode(struct str kind, struct str json, struct arena *a);
void access_others_done(struct access_others *others);

/* `from` and `to` are canonical JSON, or empty for a document that is absent. `kind` is the name of
 * a struct kind. `others` may be NULL. */
bool access_change_can_open(const struct access_others *others, struct str kind, struct str from,
                            struct str to);
