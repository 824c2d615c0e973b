/* How weft get shows the documents of the Kubernetes Gateway API. */
#pragma once

#include "cmd/cli/table.h"
#include "mesh/format/node.h"

/* Prepare a list or one document for a table. Returns the columns for it, or NULL if it has no
 * columns of its own. */
const struct table_column *gateway_tables_prepare(struct node *root, struct arena *a);
