/* WebAssembly modules as an engine of extensions: events of a request are sent to the module's
 * process (wasm_host.h), and the actions that it returns are carried out here.
 *
 * Flow:    extension_wasm.c turns stages into events, and actions into verdicts; wasm_link.c has
 *          the connection.
 * Threads: the worker's.
 */
#pragma once

#include "cmd/modules/extensions/proxy/extension.h"

extern const struct extension_engine extension_wasm;
