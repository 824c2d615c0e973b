#include "mesh/document/module.h"

const struct document_module extensions_documents = {.name = "extensions"};
