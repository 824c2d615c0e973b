/* JavaScriptCore, which runs a WebAssembly module and the functions that it calls (wasm_abi.js),
 * behind one call for each event.
 *
 * Flow:           wasm_engine_new loads the library at run time, from the package
 *                 libjavascriptcoregtk-4.1-0. An event is put into `input`; after
 *                 wasm_engine_handle, `output` holds the module's actions (wasm_message.h).
 * Why JavaScript: the library's C interface gives no access to the memory of a module; code that
 *                 runs in the engine has it.
 * Ownership:      of the process, which has one engine in its life.
 * Errors:         a failure of the module is reported as an action, WASM_FAILED.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "mesh/base/str.h"

#define WASM_BUFFER_BYTES (16u << 20) /* of events, and of orders */

struct wasm_engine {
    char *input, *output;
    const struct jsc *library;
    const void *context, *handle; /* of the library */
};

/* Names the functions for modules that this program has: agents and processes of other programs do
 * not understand each other. */
void wasm_engine_version(uint8_t out[HASH_BYTES]);

/* `code`: the module, which must stay. Not 0: there is no engine. */
int wasm_engine_open(struct wasm_engine *e, struct str code, struct err *err) MUST_USE;
/* Bytes of orders for the event at `at` of the input (-1: the module's timer is due), or -1: the
 * engine can do no more. */
long wasm_engine_handle(const struct wasm_engine *e, long at);
