/* The hooks by which a module takes part in the kinds of documents. Each may be NULL. */
#pragma once

struct document_module {
    const char *name;
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct document_module *const document_modules[];
