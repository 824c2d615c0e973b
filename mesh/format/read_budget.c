#include "mesh/format/read_budget.h"

#include <stdio.h>

#include "mesh/base/limits.h"

static void refuse(struct read_budget *b, const char *before, unsigned limit, const char *after)
{
    if (!read_budget_is_spent(b))
        snprintf(b->problem, sizeof(b->problem), "%s %u %s", before, limit, after);
}

bool read_budget_add_document(struct read_budget *b)
{
    if (!b)
        return true;
    b->document_values = b->document_bytes = 0;
    if (++b->documents > LIMIT_APPLY_DOCUMENTS)
        refuse(b, "more than", LIMIT_APPLY_DOCUMENTS, "documents in one apply");
    return !read_budget_is_spent(b);
}

bool read_budget_add_item(struct read_budget *b, size_t index)
{
    return index == 0 ? !read_budget_is_spent(b) : read_budget_add_document(b);
}

bool read_budget_add_values(struct read_budget *b, size_t count, size_t text_bytes)
{
    if (!b)
        return true;
    b->values += count;
    b->document_values += count;
    b->bytes += text_bytes;
    b->document_bytes += text_bytes;
    if (b->document_values > LIMIT_DOCUMENT_VALUES)
        refuse(b, "the document has more than", LIMIT_DOCUMENT_VALUES, "values: split it");
    else if (b->document_bytes > LIMIT_OBJECT_BYTES && !b->is_envelope)
        refuse(b, "the document is larger than", LIMIT_OBJECT_BYTES >> 20, "MiB: split it");
    else if (b->values > LIMIT_APPLY_VALUES)
        refuse(b, "more than", LIMIT_APPLY_VALUES, "values in one apply");
    else if (b->bytes > LIMIT_APPLY_BYTES) /* aliases repeat texts */
        refuse(b, "more than", LIMIT_APPLY_BYTES >> 20, "MiB in one apply");
    return !read_budget_is_spent(b);
}

void read_budget_stop(struct read_budget *b)
{
    if (b && !read_budget_is_spent(b))
        snprintf(b->problem, sizeof(b->problem), "a limit is exceeded");
}
