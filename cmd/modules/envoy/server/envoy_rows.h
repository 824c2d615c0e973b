/* What servers remember of a host that runs Envoy: one row, which goes with the host.
 *
 * Flow:      cmd/modules/envoy/server/envoy_record.c writes and reads it.
 * Ownership: what is read lives in the arena that is passed.
 * Threads:   the store's owner.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

struct store;

struct envoy_row {
    struct str node;   /* cmd/modules/envoy/translate/node.h */
    struct str record; /* JSON, as in struct envoy_config */
    bool has_short_drain;
};

struct str envoy_row_encode(const struct envoy_row *row, struct arena *a);
/* `text` is from envoy_row_encode. Nothing is written if the host has been removed. */
int envoy_row_write(struct store *s, struct str host_id, struct str text, struct err *err) MUST_USE;
/* Without a row, *out is all zero. */
int envoy_row_read(struct store *s, struct str host_id, struct arena *a, struct envoy_row *out,
                   struct err *err) MUST_USE;
