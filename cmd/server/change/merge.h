/* Apply the difference between two versions of a document to a third.
 *
 * Ownership: the result is a copy in the arena. It need not be a valid document.
 */
#pragma once

#include "mesh/format/node.h"

struct merge_result {
    struct node *document;
    bool is_complete; /* false: some value differs in all three, and is that of `onto` */
};

struct merge_result merge_documents(const struct node *from, const struct node *to,
                                    const struct node *onto, struct arena *a);
