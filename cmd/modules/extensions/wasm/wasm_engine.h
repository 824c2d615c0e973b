/* JavaScriptCore, which runs a WebAssembly module and the functions that it calls (the scripts of
 * this folder), behind one call for all events that have arrived.
 *
 * Flow:           wasm_engine_open loads the library at run time, in any of the three builds that
 *                 distributions have. Events are put into `input`; after wasm_engine_handle,
 *                 `output` holds the module's commands (wasm_message.h).
 * Why JavaScript: the library's C interface gives no access to the memory of a module; code that
 *                 runs in the engine has it.
 * Ownership:      of the process, which has one engine in its life.
 * Errors:         a failure of the module is reported as a command, WASM_FAILED.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "mesh/base/str.h"

#define WASM_BUFFER_BYTES (16u << 20) /* for events, and for commands */

/* Written by the scripts. */
struct wasm_progress {
    volatile uint32_t serial; /* changes with each event; a signal handler may read it */
    uint32_t read, written;   /* the offsets in `input` and `output` at which a call has stopped */
};

struct wasm_engine {
    char *input, *output;
    struct wasm_progress progress;
    const void *context, *handle; /* of the library */
};

/* A digest of the scripts. An agent and a module's process must have the same one. */
void wasm_engine_version(uint8_t out[HASH_BYTES]);

/* Load the engine. `code` is the module; it and `e` must stay valid. The error is ERR_MISSING or
 * ERR_UNSUPPORTED if this host has no usable library. */
int wasm_engine_open(struct wasm_engine *e, struct str code, struct err *err) MUST_USE;
/* Handle the first events between these offsets of the input, at least one, or the module's timer
 * if there are none. Returns false if the engine has failed. */
bool wasm_engine_handle(struct wasm_engine *e, size_t at, size_t end) MUST_USE;
