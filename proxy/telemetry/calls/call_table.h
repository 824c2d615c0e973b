/* Exact counts of calls by caller, service, peer, route, status and outcome.
 *
 * Flow:      each worker counts in a table of its recorder. The control thread takes the table
 *            away every few seconds (call_journal.h).
 * Threads:   one at a time.
 * Limits:    CALL_KEYS_MAX keys. Further calls are still counted, but in less detail.
 */
#pragma once

#include "proxy/telemetry/calls/call_counts.h"
#include "proxy/telemetry/calls/record.h"

/* Limit (Telemetry): Combinations of caller, service, peer, route and outcome that a worker counts.
 * If exceeded: Calls are counted in less detail. */
#define CALL_KEYS_MAX     4000u
#define CALL_KEY_TEXT_MAX 160u /* of each text */
#define CALL_TABLE_CACHE  128u

enum call_text {
    CALL_CALLER,
    CALL_SERVICE,
    CALL_VERSION,
    CALL_ROUTE,
    CALL_DETAIL,
    CALL_FOREIGN, /* the identity of a caller from another trust domain */
    CALL_TEXTS
};

enum call_flag {
    CALL_INBOUND = 1 << 0,
    CALL_TCP = 1 << 1,
    CALL_MUTUAL = 1 << 2,
    CALL_IS_FAILURE = 1 << 3, /* as a record is: it has failed or was refused */
    CALL_NO_RETRY = 1 << 4,   /* a limit allowed no retry */
    CALL_DELAYED = 1 << 5,    /* by a rule */
    CALL_BY_ADDRESS = 1 << 6,
    CALL_SCRAPE = 1 << 7,
};

/* It has no padding, and is compared as bytes up to the end of its texts. */
struct call_key {
    uint8_t ip[16]; /* of the caller if it is inbound, else of the endpoint */
    uint16_t port;  /* of the endpoint */
    uint16_t status;
    int16_t grpc_status; /* -1: none */
    uint8_t family, outcome, flags;
    uint8_t stuck_age; /* of waiting calls */
    uint8_t lengths[CALL_TEXTS];
    char text[CALL_TEXTS * CALL_KEY_TEXT_MAX];
};

struct str call_key_bytes(const struct call_key *k);
void call_key_read(struct str bytes, struct call_key *out); /* of call_key_bytes() */
struct str call_key_text(const struct call_key *k, enum call_text which);
struct addr call_key_peer(const struct call_key *k);
/* Find the value of a key in a map of at most about `max` keys. The fuller the map is, the less
 * detail a new key keeps. Returns NULL if the caller is to add `k` as it is now. */
void *call_key_find(const struct map *m, size_t max, struct call_key *k);

struct call_row {
    struct call_counts counts;
    char key[];
};

struct call_table {
    struct map rows; /* bytes of a key -> struct call_row */
    struct call_row *cache[CALL_TABLE_CACHE];
};

/* Do two SPIFFE IDs differ in their trust domain? An empty one differs from none. */
bool call_is_foreign(struct str caller, struct str own);

struct call_table *call_table_new(void);
void call_table_free(struct call_table *t); /* NULL is fine */

/* Add a call that has ended to a set of counters. */
void call_table_count(uint64_t n[COUNTERS], const struct record *r);
/* `r` is the record of `s`. */
void call_table_add_ended(struct call_table *t, const struct record *r,
                          const struct stream_info *s);
void call_table_add_retried(struct call_table *t, const struct record *r,
                            const struct stream_info *s);
/* Returns true for the first call of its key. */
bool call_table_add_waiting(struct call_table *t, const struct record *r,
                            const struct stream_info *s);
/* Add a record alone, as far as its texts had room. */
void call_table_add_record(struct call_table *t, const struct record *r);
void call_table_add_table(struct call_table *t, const struct call_table *more); /* NULL is fine */
