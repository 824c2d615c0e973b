/* Downloads a module from a web server or an image registry.
 *
 * Flow:      one request after the other: for an image its manifest, a token if the registry asks
 *            for one, then the layer. Up to WASM_REDIRECTS redirects are followed; token and login
 *            do not follow them to other servers.
 * Ownership: wasm_fetch_start gives a handle; `done` is called exactly once, from the loop, unless
 *            wasm_fetch_cancel came first. Then it is freed.
 * Errors:    one sentence, also for a wrong digest.
 * Limits:    WASM_MODULE_MAX; WASM_FETCH_MS for each request.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define WASM_REDIRECTS 5u
#define WASM_FETCH_MS  60000

struct loop;
struct tls_context;
struct wasm_fetch;

struct wasm_fetch_options {
    struct loop *loop;
    uint32_t mark;           /* SO_MARK of connections, 0 for none */
    struct tls_context *tls; /* the trusted authorities */
};

/* `module` lasts for the call; err is NULL on success. */
typedef void wasm_fetch_fn(void *arg, struct str module, const struct err *err);

/* `sha256`: 64 digits that the module, or the manifest of the image, must have; empty: any.
 * `login`: "user:password" for a registry that asks for one; empty: none. */
struct wasm_fetch *wasm_fetch_start(const struct wasm_fetch_options *o, struct str url,
                                    struct str sha256, struct str login, wasm_fetch_fn *done,
                                    void *arg);
void wasm_fetch_cancel(struct wasm_fetch *f);

/* May a request for `url` go to a loopback address, if the document has led to `own_url`? Only to
 * the document's own host, or if that is a loopback address itself. */
bool wasm_fetch_may_use_loopback(struct str own_url, struct str url);
