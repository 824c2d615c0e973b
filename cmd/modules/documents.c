/* The column "documents" of the table of modules. */
#include "cmd/modules/table.h"
#include "mesh/kinds/module.h"

#define COLUMN(each, name, agent, server, cli, documents, proxy)                                   \
    documents(each, document_module, name##_documents)

MODULES(DECLARATIONS)

const struct document_module *const document_modules[] = {MODULES(ADDRESSES) NULL};
