/* The calls of a WebAssembly module: HTTP calls, and the HTTP/2 streams that carry gRPC.
 *
 * Flow:      wasm_link.c passes on the command, and the module gets the response as
 *            WASM_CALL_ENDED, or piece by piece as WASM_STREAM_DATA. For a service that this host
 *            has not called yet, the rules are requested first.
 * Ownership: the link's: calls end with it.
 * Threads:   the worker's.
 * Limits:    the module's timeout, or WASM_CALL_MS; LIMIT_PENDING_MS for the rules;
 *            LIMIT_EXTENSION_BODY_BYTES of a response body; 2 MiB of a stream that
 *            either side has not taken. Beyond these the call fails.
 */
#pragma once

#include "cmd/modules/extensions/proxy/wasm_link.h"

#define WASM_CALL_MS 30000

void wasm_call_begin(struct wasm_link *l, const struct wasm_frame *f);
void wasm_call_continue(struct wasm_link *l, const struct wasm_frame *f); /* to send or cancel */
void wasm_calls_end(struct wasm_link *l); /* cancels them without an event */

/* Return true for a token in lower case, which all comparisons of names rely on. The module's
 * process converts names, but is not trusted to. */
bool wasm_is_field_name(struct str name);
