/* What a restore leaves in the store. ledger.h declares the restore itself.
 *
 * Threads: the store's owner.
 */
#pragma once

#include "mesh/base/err.h"

struct store;

/* When the database was last restored from a backup, on the wall clock; 0: never. */
int ledger_restored_ms(struct store *s, int64_t *out, struct err *err) MUST_USE;
