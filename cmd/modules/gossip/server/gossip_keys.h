/* The keys of the zones that have gossip: /secret/gossip/ZONE.
 *
 * Ownership: results live in the caller's arena.
 * Errors:    as in store.h; ERR_IO also for a row that cannot be read.
 */
#pragma once

#include "store/store.h"

#define GOSSIP_KEY_BYTES   32u
#define GOSSIP_KEYS_PREFIX "/secret/gossip/"

struct ledger_audit;

/* The steps of a rotation. The numbers are stored. */
enum gossip_step {
    GOSSIP_STEP_DONE,  /* there is one key */
    GOSSIP_STEP_GIVEN, /* the new key is the second */
    GOSSIP_STEP_USED,  /* the new key is the first */
};

struct gossip_keys {
    uint8_t keys[2][GOSSIP_KEY_BYTES];
    size_t key_count;
    enum gossip_step step;
    int64_t rotated_ms; /* wall clock */
    int64_t made_ms;    /* the same, of the newest key; 0 in rows of store format 2 */
};

struct gossip_keys_row {
    struct str zone;
    struct gossip_keys keys;
    int64_t seq; /* of its last change */
};

/* Decode a row, as a watcher gets it. */
int gossip_keys_read(struct str key, struct str value, struct arena *a, struct gossip_keys_row *out,
                     struct err *err) MUST_USE;
int gossip_keys_list(struct store *s, struct arena *a, struct gossip_keys_row **rows, size_t *count,
                     struct err *err) MUST_USE;
/* With `keys` NULL, the row is deleted. `audit` may be NULL. */
int gossip_keys_write(struct store *s, struct str zone, const struct gossip_keys *keys,
                      const struct ledger_audit *audit, struct err *err) MUST_USE;
