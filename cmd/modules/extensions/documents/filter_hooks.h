/* What the core asks about WasmPlugins and TrafficExtensions. */
#pragma once

#include "cmd/modules/extensions/documents/wasm.h"
#include "mesh/kinds/module.h"

extern const struct filter_hooks extensions_filter_hooks;

bool extension_script_refuses(const struct lua_code *lua, enum plugin_phase phase);
