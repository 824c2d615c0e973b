/* docs/reference: a page for each kind and an index, written from the schema tables. */
#pragma once

#include "mesh/base/buf.h"

struct kind;

/* "destinationrule.md"; an index is README.md. `example` is the Markdown that follows the
 * summary. `former` is the page as it is now; the part of it that is written by hand is kept. */
void reference_page(const struct kind *k, struct str example, struct str former, struct buf *out);
void reference_index(struct buf *out);
