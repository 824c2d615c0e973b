#include "proxy/module.h"

const struct proxy_module extensions_proxy = {.name = "extensions"};
