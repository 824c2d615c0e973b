/* The stored documents of a mesh that this release would refuse as unsafe (mesh/format/findings.h).
 *
 * Ownership: results are in the arena.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/format/node.h"

/* Return a list of those among the facts (upgrade_query.h), or NULL if the facts lack documents. */
struct node *upgrade_documents_unsafe(const struct node *facts, struct arena *a);
