/* The counters of a set of calls, and a table that numbers the keys under which they are stored.
 * The journal of an agent and the history of a server are both made of these.
 *
 * Format:    packed counts are a protobuf message with a field for each counter that is not 0. A
 *            list of them is a message whose field numbers are the numbers of their keys.
 * Threads:   one at a time.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/map.h"

#define LATENCY_BUCKETS 41u
#define CALL_STUCK_MS   10000
#define CALL_STUCK_AGES 10u   /* a call of age N has waited for CALL_STUCK_MS << N */
#define CALL_HELD_MS    8000u /* a service that answers this late holds calls on purpose */

/* From these shares on, a service stands out. Fewer calls than CALLS_FEW are chance. */
#define CALLS_FEW              5u
#define CALLS_FAILING_PERCENT  5u
#define CALLS_REJECTED_PERCENT 90u

/* The upper bounds of the buckets, in milliseconds. */
extern const uint32_t latency_bounds[LATENCY_BUCKETS];
size_t latency_bucket(uint32_t ms);

/* The values are stored, so new ones go at the end. */
enum counter {
    COUNTER_CALLS,         /* that have ended; of these: */
    COUNTER_FAILED,        /* see enum call_result */
    COUNTER_REFUSED,       /* likewise */
    COUNTER_CLIENT_ERRORS, /* likewise */
    COUNTER_PLAINTEXT,     /* without mutual TLS */
    COUNTER_BROKEN,        /* refusals that the caller's agent takes for failures */
    COUNTER_RETRIES,       /* the further tries of these calls */
    COUNTER_SUM_MS,        /* the durations of the requests among them */
    COUNTER_RETRIED,       /* tries that failed and were repeated, counted at their own endpoint */
    /* These three describe a moment. Two counts of one key give the greater value. */
    COUNTER_WAITING, /* requests and connections without an answer for RECORDER_WAIT_MS */
    COUNTER_STUCK,   /* of these, for CALL_STUCK_MS: complete requests, unanswered connections */
    COUNTER_LAST_MS, /* when the last one was counted, by the agent's monotonic clock */
    COUNTER_LATENCY, /* the first bucket */
    /* TCP connections that have ended, and their sums. */
    COUNTER_CONNECTIONS = COUNTER_LATENCY + LATENCY_BUCKETS,
    COUNTER_CONNECTION_MS,
    COUNTER_BYTES_RECEIVED, /* from the client */
    COUNTER_BYTES_SENT,     /* to the client */
    COUNTERS
};

struct call_counts {
    uint64_t n[COUNTERS];
};

/* Add the counts of another key, or of the same key in another thread. */
void call_counts_add(struct call_counts *to, const struct call_counts *more);
/* Add packed counts of the same key at another time. Malformed input adds what precedes it. */
void call_counts_add_packed(struct call_counts *to, struct str packed);
/* Append an entry to a list. */
void call_counts_pack(const struct call_counts *c, uint32_t key_number, struct buf *list);
/* How many requests took more than `ms`, which is one of the bounds. */
uint64_t call_counts_slower(const struct call_counts *c, uint32_t ms);
uint64_t call_counts_rejected(const struct call_counts *c); /* refused, or client errors */
uint64_t call_counts_timed(const struct call_counts *c);
/* The upper bound of the bucket that has this percentile, for comparisons with a threshold. */
uint32_t call_counts_percentile(const struct call_counts *c, unsigned percent);
/* Estimate the percentile itself, for people. The estimate lies in the same bucket, and the median
 * is exact if all calls took equally long. Returns 0 if no call was timed. */
uint32_t call_counts_quantile(const struct call_counts *c, unsigned percent);

unsigned call_stuck_age(int64_t waited_ms);
/* The age from which a waiting call is overdue at a service that has served these calls. One that
 * holds calls on purpose gets twice the time of its slowest answer. */
unsigned call_counts_overdue_age(const struct call_counts *served);

/* The first member of a user's own struct. */
struct count_key {
    struct str text;
    uint32_t number; /* from 1; reused after the key has gone */
    int64_t used;    /* the user's time, for count_keys_sweep() */
};

struct count_keys {
    struct map by_text;
    struct count_key **by_number;
    uint32_t end;        /* all numbers are below it */
    uint32_t first_free; /* no lower number is free */
};

void count_keys_init(struct count_keys *all);
void count_keys_done(struct count_keys *all);
/* Add a cleared struct of `bytes` for a text that has none. */
struct count_key *count_keys_add(struct count_keys *all, struct str text, size_t bytes);
struct count_key *count_keys_at(const struct count_keys *all, uint32_t number); /* or NULL */
void count_keys_sweep(struct count_keys *all, int64_t used_before);
