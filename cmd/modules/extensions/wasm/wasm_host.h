/* The processes that run WebAssembly modules for an agent: one for each extension, and one that
 * starts them.
 *
 * Why processes: an engine writes machine code and runs it, which the agent's sandbox forbids; a
 *                module may never return, use up the memory, or hit a defect of the engine. Then
 *                its process ends, and the extension's failStrategy applies.
 * Flow:          an agent's worker connects and sends a key with the module's file; connections
 *                with the same key reach one process. Then they exchange the messages of
 *                wasm_message.h.
 * Limits:        LIMIT_WASM_START_S and LIMIT_WASM_EVENT_S of CPU time: a process whose module
 *                takes longer ends itself.
 * Rights:        only the use of the socket: processes give up all others.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/hash.h"

/* Limit (Wasm): CPU time to compile and configure a module.
 * If exceeded: Its process is terminated, and `failStrategy` applies. */
#define LIMIT_WASM_START_S 30
/* Limit (Wasm): CPU time of a module for one event.
 * If exceeded: Its process is terminated, and `failStrategy` applies. */
#define LIMIT_WASM_EVENT_S 1
/* Limit (Wasm): Modules that run on a host. If exceeded: `failStrategy` applies to further ones. */
#define LIMIT_WASM_MODULES 64u

#define WASM_HOST_COMMAND                                                                          \
    "wasm-host" /* of weft: standard input listens, standard output is the leash */

/* Serve a listening Unix socket, until `leash` ends (-1: for ever). Returns an exit code. */
int wasm_host_run(int listener, int leash);

/* Connect to the process of the extension with this key, whose module is `file`. `name` is that of
 * the socket (unix_socket.h). Returns -1 if no process listens. */
int wasm_host_connect(struct str name, const uint8_t key[HASH_BYTES], int file,
                      struct err *err) MUST_USE;
