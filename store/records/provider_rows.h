/* The keys that were last fetched for each IdentityProvider, at /provider-keys/NAME, so that a
 * server that starts or becomes the writer needs no issuer.
 *
 * Ownership: rows live in the arena of the call.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

struct store;

struct provider_keys {
    struct str source;    /* a digest of where they come from; empty: there is no row */
    struct str keys;      /* a JSON Web Key Set */
    struct str discovery; /* the issuer's discovery document, or empty */
    int64_t fetched_ms;   /* wall clock */
};

int provider_keys_get(struct store *s, struct str name, struct arena *a, struct provider_keys *out,
                      struct err *err);
int provider_keys_put(struct store *s, struct str name, const struct provider_keys *row,
                      struct err *err);
/* Delete the rows of the providers that do not exist. */
int provider_keys_sweep(struct store *s, bool (*exists)(void *arg, struct str name), void *arg,
                        struct err *err);
