/* What the readers of YAML, JSON and INI may still build from the input of one command or request.
 *
 * Flow:      the caller clears one budget for all its files. A reader reports each document and
 *            each value before it goes on, and stops at the first that is refused. So the memory
 *            for an input does not depend on how much of it follows.
 * Errors:    the first refusal stays in `problem`, and all later calls fail.
 * Limits:    a NULL budget has none. That is for what a release has stored, which must always open.
 */
#pragma once

#include "mesh/base/str.h"

/* Limit (Documents): Values in one document: strings, numbers, booleans, lists and maps.
 * If exceeded: WEFT1002, and reading stops; split the document. */
#define LIMIT_DOCUMENT_VALUES 300000u
/* Limit (Documents): Values in all documents of an apply.
 * If exceeded: WEFT1002, and reading stops. */
#define LIMIT_APPLY_VALUES 1500000u

struct read_budget {
    size_t documents, values, bytes;
    size_t document_values, document_bytes;
    bool is_envelope;  /* the document holds the texts of files, and may be as large as an apply */
    char problem[120]; /* empty: nothing was refused */
};

/* These return false if a limit is exceeded. */
bool read_budget_add_document(struct read_budget *b);
/* Each of the `items` of a List is a document. The List itself has paid for the first. */
bool read_budget_add_item(struct read_budget *b, size_t index);
bool read_budget_add_values(struct read_budget *b, size_t count, size_t text_bytes);

/* Refuse all further input, for a reason that the caller has reported. */
void read_budget_stop(struct read_budget *b);

static inline bool read_budget_is_spent(const struct read_budget *b)
{
    return b && b->problem[0];
}
