/* What the restrictions of a site (mesh/kinds/site.h) do not cover.
 *
 * Flow:      weft apply and weft analyze warn of it, and the list of sites and weft status name it.
 * Ownership: results live in the caller's arena.
 */
#pragma once

#include "mesh/analysis/validate_set.h"

enum site_gap_kind {
    GAP_OPEN,      /* requests pass, and no document says that they should */
    GAP_EXCEPTION, /* a document narrows the restriction, probably on purpose */
    GAP_FORGEABLE, /* any client can name an allowed address */
};

struct site_gap {
    enum site_gap_kind kind;
    struct str text; /* ends with the remedy */
    const struct site_gap *next;
};

/* Return the first gap of the site that has this Gateway, or NULL. */
const struct site_gap *site_gaps(const struct validate_index *index,
                                 const struct validate_scope *scope, const struct object *gateway,
                                 struct arena *a);
