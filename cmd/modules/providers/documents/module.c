#include "mesh/document/module.h"

const struct document_module providers_documents = {.name = "providers"};
