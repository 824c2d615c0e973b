/* Queues between WebAssembly modules of one namespace on this host.
 *
 * Flow:      a queue's items are in the process of the module that has registered it
 *            (wasm_shared.js). Each worker has a link to every module. It tells the
 *            other modules of the queue, and carries their items to its owner.
 * Errors:    an item is dropped, with a log line, if the owner does not run or falls behind.
 * Threads:   the worker's.
 */
#pragma once

#include "cmd/modules/extensions/proxy/wasm_link.h"

/* Tell a module that is about to start of the queues of others. */
void wasm_queues_introduce(struct wasm_link *l);
void wasm_queue_register(struct wasm_link *owner, struct str name);
void wasm_queue_send(struct wasm_link *from, struct str name, struct str item);
