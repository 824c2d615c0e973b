/* WebAssembly modules of type NETWORK: they see the bytes of a client's connection, behind TLS and
 * before HTTP or a tunnel.
 *
 * Flow:      conn.c hands over its io and gets one end of an in-memory pair in its place, so codecs
 *            and tunnels know nothing of this. Bytes of the client pass the modules in their order,
 *            those for the client in the opposite one. A module learns of the connection when the
 *            one before has let it go on.
 * Ownership: the connection's. Its task is noted when the state or the outcome changes.
 * Pressure:  a side is not read while LIMIT_STREAM_HIGH bytes wait for a module or for the other
 *            side.
 * Limits:    a module may hold LIMIT_EXTENSION_BODY_BYTES. One that holds so many, or the end of
 *            the data, for WASM_SILENT_MS has failed.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/http/client.h"
#include "proxy/wire/io.h"

struct wasm_relay;
struct worker;

enum wasm_relay_state {
    WASM_RELAY_OPENING,
    WASM_RELAY_OPEN, /* all modules have let the connection go on */
    WASM_RELAY_OVER,
};

bool wasm_relay_is_needed(const struct listener *l);
/* `info`: of the connection, copied. `io` and `first` are taken; `io` becomes the inner end. */
struct wasm_relay *wasm_relay_open(struct client *client, const struct stream_info *info,
                                   struct io *io, struct bytes *first, unsigned note);
/* Modules learn the endpoint from it. Either may be NULL. */
void wasm_relay_set_tunnel(struct wasm_relay *r, const struct stream_info *tunnel);
/* Does `now` have a module that a connection of `then` does not pass? */
bool wasm_relay_misses_module(const struct listener *then, const struct listener *now);
/* the inner end was closed: it is over when the client has the rest */
void wasm_relay_finish(struct wasm_relay *r);
void wasm_relay_close(struct wasm_relay *r); /* NULL is fine */

enum wasm_relay_state wasm_relay_state(const struct wasm_relay *r);
/* why a module ends the connection, or OUTCOME_NONE */
enum outcome wasm_relay_outcome(const struct wasm_relay *r);
const struct io *wasm_relay_client(const struct wasm_relay *r);
