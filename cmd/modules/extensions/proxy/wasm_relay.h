/* The relay for WebAssembly modules of type NETWORK.
 *
 * Flow:      bytes of the client pass the modules in their order, those for the client in the
 *            opposite one. A module learns of the connection when the one before has let it go on.
 * Pressure:  a side is not read while LIMIT_STREAM_HIGH bytes wait for a module or for the other
 *            side.
 * Limits:    a module may hold LIMIT_EXTENSION_BODY_BYTES. One that holds so many, or the end of
 *            the data, for WASM_SILENT_MS has failed.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/downstream/relay.h"

extern const struct relay_hooks wasm_relay_hooks;
