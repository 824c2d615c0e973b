/* What a change did or would do, for people. */
#pragma once

#include "mesh/format/node.h"

/* The whole response to an apply, a deletion or a rollback. */
void change_print(const struct node *answer);
/* The part of it with the differences, and what they do to hosts, ports and calls. */
void change_print_preview(const struct node *answer);
/* The `diff` of each of its results, as a unified diff. Returns the number of documents. */
size_t change_print_diffs(const struct node *answer);
size_t change_count(const struct node *answer); /* of the results that change a document */
