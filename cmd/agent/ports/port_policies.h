/* What restricts the callers of an instance, and what of that it would lose by an edit.
 *
 * As in Istio, a policy selects by namespace and labels, and a port in it is the one at which the
 * application listens. So a policy follows neither a new name nor a change of `port`.
 *
 * Threads:   any; it is pure.
 */
#pragma once

#include "mesh/catalog/candidates.h"

struct resource;

enum restriction_kind {
    RESTRICTION_STRICT,
    RESTRICTION_ALLOW,
    RESTRICTION_TOKENS,
    /* Of the kinds above, one document does as well as several. Of these, each one counts. */
    RESTRICTION_DENY,
    RESTRICTION_CUSTOM,
    RESTRICTION_EXTENSION,
    RESTRICTION_LIMIT,
    RESTRICTION_KINDS
};

/* The documents of one kind that apply to an instance. */
struct restriction {
    unsigned own;          /* they have a selector or targets */
    unsigned of_namespace; /* they apply to all of its namespace */
    unsigned of_mesh;
    struct str names; /* of the first few, as KIND/NAMESPACE/NAME with blanks between them */
};

struct restrictions {
    struct restriction of[RESTRICTION_KINDS];
    bool has_own_mode, has_namespace_mode; /* where a mode other than STRICT comes from */
};

/* `names` are the services that share one port. With `is_tcp`, what works only for HTTP is left
 * out. The texts of the result are in the arena. */
struct restrictions port_policies_list(const struct candidate_index *documents,
                                       const struct local_service *const *names, size_t count,
                                       bool is_tcp, struct arena *a);
/* Remove the documents that have been deleted, or protect nothing any more. The instance must have
 * kept its name, namespace and `app`, since `selectors` (selectors.h) tells of no others.
 * False: that is not known, and nothing is changed. */
bool port_policies_drop_deleted(struct restrictions *r, const struct catalog *c,
                                const struct resource *selectors, struct arena *a);
/* Return the name of a document of `before` for which nothing stands in `after`, or an empty text.
 * A document that any name would have is not missed, because it can only have been deleted. */
struct str port_policies_find_lost(const struct restrictions *before,
                                   const struct restrictions *after, bool has_same_namespace);

/* Return a document that restricts the port `other` but not the instance's own, or NULL. */
const struct object *port_policies_find_missed(const struct catalog *c,
                                               const struct local_service *s, uint16_t other);
