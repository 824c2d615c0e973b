#include "mesh/document/module.h"

const struct document_module gateway_api_documents = {.name = "gateway_api"};
