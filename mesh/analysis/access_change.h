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

/* The documents in force afterwards. An ALLOW policy may go if another guards its workloads. */
struct access_others {
    struct str root_namespace;
    struct map guarded; /* the set of namespaces and selectors */
};

void access_others_add(struct access_others *others, const struct object *o);
void access_others_done(struct access_others *others);

/* `from` and `to` are canonical JSON, or empty for a document that is absent. `kind` is the name of
 * a struct kind. `others` may be NULL. */
bool access_change_can_open(const struct access_others *others, struct str kind, struct str from,
                            struct str to);
