/* The keys that were last fetched for each IdentityProvider, at /provider-keys/NAME, so that a
 * server that starts or becomes the writer needs no issuer. At /provider-address/NAME is the
 * address of the mesh with which a machine last joined by it.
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

struct provider_address {
    struct str provider, address;
    int64_t used_ms; /* wall clock; it may be a day old */
};

/* Does nothing if the row has that address, and is less than a day old. */
int provider_address_put(struct store *s, const struct provider_address *row, struct err *err);
int provider_address_list(struct store *s, struct arena *a, struct provider_address **rows,
                          size_t *count, struct err *err);

/* Delete the keys of the providers that do not exist. */
int provider_keys_sweep(struct store *s, bool (*exists)(void *arg, struct str name), void *arg,
                        struct err *err);
