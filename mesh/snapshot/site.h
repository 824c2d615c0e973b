/* What one server of a Gateway does to its responses.
 *
 * Source:    mesh/kinds/gateway_responses.h.
 *
 * Ownership: in the arena of its listener.
 */
#pragma once

#include "mesh/base/str.h"

struct error_page {
    unsigned first, last; /* statuses */
    struct str body;
};

struct site {
    struct str *hosts; /* exact, "*.suffix" or "*" */
    size_t host_count;
    struct str codings; /* with commas, the preferred one first; empty: no compression */
    struct str types;   /* media types to compress, with commas; empty: the default ones */
    struct error_page *pages;
    size_t page_count;
    struct str page_type;
    bool intercepts_errors; /* pages also replace the bodies that others have written */
};

/* Return the site whose host fits the name most closely, or NULL. */
const struct site *site_find(const struct site *sites, size_t count, struct str name);
/* Return the page for the status itself, else that for its class, or NULL. */
const struct error_page *site_page(const struct site *s, unsigned status);
