/* The hosts of gateways of which a namespace has only a part (cmd/server/auth/confine_shares.c).
 *
 * Ownership: results live in the caller's arena.
 * Errors:    as in store.h.
 */
#pragma once

#include "store/store.h"

/* Set *holder to the namespace that has had the rest of the host, or to an empty text. */
int share_row_get(struct store *s, struct str ns, struct str host, struct arena *a,
                  struct str *holder, struct err *err);
/* An empty `holder` deletes the row. */
int share_row_put(struct store *s, struct str ns, struct str host, struct str holder,
                  struct err *err);
