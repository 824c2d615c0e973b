/* Warnings about a request, which are added to its response whichever handler writes that, and
 * whenever. A response with an error gets none.
 *
 * A text gets lines that begin with "warning: ". A JSON object gets items in its array `warnings`,
 * or such lines if that member is a string.
 */
#pragma once

#include "mesh/base/buf.h"

struct node;
struct serve_request;

enum warning_form {
    WARNING_SENTENCE,
    WARNING_FINDING, /* an item is an object, as for documents */
};

/* `warnings` is a list of sentences, or NULL. It is copied, and replaces any earlier list. This
 * function is in serve.c. */
void serve_warn(struct serve_request *r, const struct node *warnings, enum warning_form form);

/* Write `body` with the warnings to `out`. */
void response_warning_add(struct str body, bool is_json, const struct node *warnings,
                          enum warning_form form, struct buf *out);
