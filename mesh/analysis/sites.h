/* What the restrictions of a site (mesh/kinds/site.h) do not cover.
 *
 * Flow:      a change that leaves a site open is refused. The list of sites and weft status name
 *            the sites that are open for another reason, such as a workload that has joined since.
 * Ownership: results last as long as the survey, which borrows the index and the scope.
 */
#pragma once

#include "mesh/analysis/gateway_backends.h"
#include "mesh/analysis/validate_set.h"

enum site_gap_kind {
    GAP_OPEN,      /* requests pass, and no document says that they should */
    GAP_EXCEPTION, /* a document narrows the restriction by name */
};

struct site_gap {
    enum site_gap_kind kind;
    struct str text;                    /* ends with the remedy */
    const struct open_backend *backend; /* if that is the gap; else NULL */
    const struct site_gap *next;
};

/* A survey shares its list of workloads among the sites that it is asked about. */
struct world *site_survey_new(const struct validate_index *index,
                              const struct validate_scope *scope);
void site_survey_free(struct world *w);
/* Return the first gap of the site that has this Gateway, or NULL. */
const struct site_gap *site_gaps(struct world *w, const struct object *gateway);
/* Is it the Gateway of a site that has a restriction? `g` may be NULL. */
bool sites_is_restricted(struct world *w, const struct object *g);
/* Report each GAP_OPEN as unsafe, if the Gateway is that of a site. */
void sites_check_open(struct world *w, const struct check *c, const struct object *gateway);

/* A destination of a restricted site that has an endpoint outside the mesh. */
struct outside_backend {
    const struct object *gateway;
    struct backend_query query;
    struct outside_backend *next;
};

/* List those of the sites whose routes the change does not edit. weft publish judges the rest. */
struct outside_backend *sites_list_outside(struct world *w);
