/* WebAssembly modules of this host: downloaded once, kept on disk, and run by processes of their
 * own.
 *
 * Flow:      a worker that needs an extension asks for its module (wasm_store_open) until it is
 *            there, and then for a connection to its process. The control thread downloads.
 * Processes: weft-wasm.socket starts them, if it is active (WASM_SOCKET): an engine writes machine
 *            code, which the agent's unit forbids itself and its children. Without that unit the
 *            first connection starts them as children.
 * Ownership: the proxy's; a worker owns the descriptors that it gets.
 * Threads:   the control thread, where nothing else is said.
 * Limits:    LIMIT_WASM_CACHE_BYTES on disk: the least recently used modules are deleted. A failed
 *            download is repeated after WASM_RETRY_MS.
 */
#pragma once

#include "cmd/modules/extensions/wasm/wasm_fetch.h"
#include "cmd/modules/extensions/wasm/wasm_message.h"
#include "mesh/base/buf.h"

#define WASM_SOCKET "/run/weft-wasm.socket"
/* Limit (Wasm): Size of the modules cached on disk.
 * If exceeded: The least recently used are deleted. */
#define LIMIT_WASM_CACHE_BYTES (512u << 20)
#define WASM_RETRY_MS          10000

struct wasm_store;

struct wasm_source {
    struct str url, sha256;
    struct str login;   /* "user:password" for a registry; empty: none */
    struct str version; /* a new value causes a new download; empty: use the cache */
};

enum wasm_presence { WASM_PRESENT, WASM_AWAITED, WASM_ABSENT };

/* Make a TLS client that trusts these authorities, or those of the system if empty. */
typedef struct tls_context *wasm_web_tls_fn(struct str authorities, struct err *err);

struct wasm_store_options {
    struct loop *loop;        /* of the control thread */
    uint32_t mark;            /* SO_MARK of connections, 0 for none */
    const char *dir;          /* where modules are kept; made when there is one */
    wasm_web_tls_fn *web_tls; /* called when the first module is fetched */
};

struct wasm_store *wasm_store_new(const struct wasm_store_options *o);
void wasm_store_free(struct wasm_store *s); /* when all workers have ended; NULL is fine */

/* WASM_PRESENT: *file is open. WASM_ABSENT: err says why. Any thread. */
enum wasm_presence wasm_store_open(struct wasm_store *s, const struct wasm_source *from, int *file,
                                   struct err *err);
/* Connect to the process of the module `file`, or return -1. Workers that give the same name share
 * a process. Another store gets its own, because its context ids overlap. Any thread.
 */
int wasm_store_connect(struct wasm_store *s, struct str name, int file, struct err *err) MUST_USE;
