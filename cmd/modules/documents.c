/* The column "documents" of the table of modules. */
#include "cmd/modules/table.h"
#include "mesh/kinds/module.h"

#include <stddef.h>

#define DECLARE(part) extern const struct document_module part;
#define ADDRESS(part) &part,

#define DECLARATIONS(name, agent, server, cli, documents, proxy)                                   \
    documents(DECLARE, name##_documents)
#define ADDRESSES(name, agent, server, cli, documents, proxy) documents(ADDRESS, name##_documents)

MODULES(DECLARATIONS)

const struct document_module *const document_modules[] = {MODULES(ADDRESSES) NULL};
