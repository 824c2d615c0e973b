/* The instances that the servers have marked as failing (traffic/server/detect/marking.h).
 *
 * Ownership: results live in the caller's arena.
 * Errors:    as in store.h. A row that cannot be read is listed as a mark that ended long ago.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "store/store.h"

#define MARK_PREFIX "/failing/"

/* All zero: the instance has never had a mark. */
struct mark {
    int64_t since_ms;
    int64_t until_ms; /* when it lapses unless it is renewed, or when it has ended */
    bool is_over;
    /* why it was set */
    uint64_t failed, calls, peer_failed, peer_calls, hosts;
};

struct mark_row {
    struct str key;               /* empty for a row that is not stored yet */
    struct str ns, service;       /* whose calls have failed */
    struct str host_id;           /* with `port` and `registered_as`: which instance it is */
    struct str registered_as;     /* the name of a service in `ns` */
    struct str instance, version; /* as the history of the traffic names them */
    uint16_t port;
    struct mark mark;
    bool is_deleted; /* for mark_rows_write() */
};

static inline bool mark_is_set(const struct mark *m)
{
    return m->since_ms > 0 && !m->is_over;
}

/* Return the key under which the row is stored. */
struct str mark_row_key(const struct mark_row *row, struct arena *a);
/* Return the id of the host in such a key. */
struct str mark_key_host(struct str key);

int mark_rows_list(struct store *s, struct arena *a, struct mark_row **rows, size_t *count,
                   struct err *err) MUST_USE;
/* Store or delete up to STORE_TXN_OPS rows in one transaction. */
int mark_rows_write(struct store *s, const struct mark_row *rows, size_t count,
                    struct err *err) MUST_USE;
