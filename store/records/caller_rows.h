/* The callers of each service, with the days of their first and last call.
 *
 *     /caller/NAMESPACE/SERVICE SPIFFE-URI    {"first_ms":N,"last_ms":N}
 *
 * A pair is the key without its prefix. A row is written at most once a day (UTC).
 *
 * Ownership: results live in the caller's arena.
 */
#pragma once

#include "store/store.h"

#define CALLER_DAY_MS     86400000ll
#define CALLER_KEEP_MS    (90 * CALLER_DAY_MS)
#define CALLER_PAIR_BYTES 900u
#define CALLER_BATCH      100u /* rows of one transaction */

struct caller_row {
    struct str pair;
    int64_t first_ms, last_ms;
};

/* The rows whose pair starts with `prefix`, in order. */
int caller_rows_list(struct store *s, struct str prefix, struct arena *a, struct caller_row **rows,
                     size_t *count, struct err *err) MUST_USE;
/* Would caller_rows_add() change the row? Also true if it cannot be read. */
bool caller_rows_is_new(struct store *s, struct str pair, int64_t last_ms);
/* Record the `last_ms` of at most CALLER_BATCH different pairs. */
int caller_rows_add(struct store *s, const struct caller_row *calls, size_t count,
                    struct err *err) MUST_USE;
/* Is the caller of this pair a host of the trust domain that has been removed? Its identity is
 * never used again. */
bool caller_rows_has_left(struct store *s, struct str trust_domain, struct str pair);
/* Delete up to CALLER_BATCH rows whose last call was CALLER_KEEP_MS ago or whose caller left. */
int caller_rows_expire(struct store *s, struct str trust_domain, int64_t now_ms, bool *has_more,
                       struct err *err) MUST_USE;
