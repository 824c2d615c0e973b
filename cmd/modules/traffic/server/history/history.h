/* The counts of all agents for the last eight days, in steps that get longer as they get older.
 *
 * Both ends of a call report it. The caller's report is the one that is counted. The report of the
 * destination counts only if no agent of that caller reports the service; otherwise it adds what
 * the caller cannot know: that a policy has refused the call, or that a connection found no
 * application. Requests by address are the exception: the caller's agent relays them unread, so the
 * destination's report is counted, and the caller adds the connections that never arrived.
 *
 * Ownership: texts are copied. A key is valid until the next history_age().
 * Limits:    at HISTORY_BYTES of counts, steps are lengthened sooner, and finally the oldest are
 *            dropped. Towards HISTORY_KEYS_MAX, the counts of earlier days lose their details
 *            first, and then new keys lose theirs. HISTORY_GAPS_MAX.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/history/volumes.h"
#include "proxy/telemetry/calls/call_counts.h"
#include "proxy/telemetry/outcome.h"

#define HISTORY_DAY_MS  (24ll * 3600 * 1000)
#define HISTORY_MS      (8 * HISTORY_DAY_MS)
#define HISTORY_STEP_MS 10000 /* the shortest */
/* Limit (Telemetry): Size of the history of the traffic on a server.
 * If exceeded: Its steps get longer, and then the history shorter. */
#define HISTORY_BYTES (64u << 20)
/* Limit (Telemetry): Combinations in the history of the traffic.
 * If exceeded: Calls are counted in less detail, and then there is a gap. */
#define HISTORY_KEYS_MAX 100000u
#define HISTORY_GAPS_MAX 200u

/* The routes of calls to an instance's address, to which no rule applies. */
#define HISTORY_BY_ADDRESS "by address"
#define HISTORY_SCRAPE     "monitoring" /* a monitor's: mesh/schema/by_address.h */

enum dimension {
    BY_CALLER,
    BY_SERVICE,
    BY_VERSION,
    BY_HOST, /* the caller's */
    BY_INSTANCE,
    BY_ROUTE,
    BY_STATUS,
    BY_CAUSE,
    DIMENSIONS,
    BY_HOST_PAIR = DIMENSIONS, /* host and instance */
};

/* The labels that identify a count. */
struct call_name {
    struct edge_name edge;
    struct str host, instance, route, status, cause;
    struct str outcome; /* outcome_code() of the cause, if it is an outcome */
    bool is_destination, is_tcp, is_limit;
};

struct history_key {
    struct count_key key;
    struct call_name name;
    struct str texts[DIMENSIONS + 1]; /* equal for keys that are equal in that dimension */
    int64_t first_ms, last_ms;        /* of its latest run of calls; 0 after a restart */
    int64_t served_ms;                /* of its last served call, or 0 */
    int64_t
        reached_ms;   /* the instance has served a call at this time or later; 0 after a restart */
    int64_t plain_ms; /* of its last call without mutual TLS; 0 after a restart */
    uint64_t open, waiting, stuck[CALL_STUCK_AGES]; /* now */
};

struct history_step {
    int64_t start_ms, length_ms;
    int64_t early_ms; /* its first reports began this long before start_ms */
    struct str list;  /* see call_counts.h; it has each key once */
    struct buf added; /* until history_age() merges it */
};

struct history_gap {
    int64_t from_ms, to_ms;
    struct str host;
};

struct history {
    struct count_keys keys;
    struct map reported;        /* a caller and a service -> bits of enum history_seen */
    struct history_step *steps; /* in the order of time; only those with calls */
    size_t step_count;
    size_t bytes_max;
    bool is_crowded;
    int64_t since_ms; /* nothing earlier is known */
    int64_t now_ms;
    int64_t summarised_ms; /* when earlier days last lost their details */
    struct history_gap gaps[HISTORY_GAPS_MAX];
    size_t gap_count;
    struct volumes volumes; /* these reach back a week */
};

struct history *history_new(int64_t now_ms);
void history_free(struct history *h); /* NULL is fine */

/* A round of reports is history_begin(), any number of additions, and history_age(). */
void history_begin(struct history *h, int64_t now_ms);
struct history_key *history_key(struct history *h,
                                const struct call_name *name); /* NULL: no room */
/* Add calls that ended between the two times. Malformed or unroutable calls through an entrance
 * (see is_entrance()) are typical of scanners, and are counted as client errors. */
void history_add(struct history *h, struct history_key *k, const struct call_counts *c,
                 int64_t first_ms, int64_t last_ms);
void history_add_gap(struct history *h, struct history_gap gap);
void history_age(struct history *h);

const struct history_key *history_key_at(const struct history *h, uint32_t number);
bool history_is_by_address(const struct history_key *k);
bool history_has_outcome(const struct history_key *k, enum outcome o);
/* Append the text that a key has for this caller or service. */
void history_party_text(const struct party *p, struct buf *out);
/* True if the key is the destination's duplicate of calls that the caller's agent reports. */
bool history_is_repeat(const struct history *h, const struct history_key *k);
enum history_seen {
    SEEN_SOURCE = 1 << 0,           /* the caller's agent has reported calls */
    SEEN_SOURCE_REQUESTS = 1 << 1,  /* and requests among them */
    SEEN_ADDRESS_REQUESTS = 1 << 2, /* the destination has reported requests by address */
    SEEN_SCRAPES = 1 << 3,          /* or those of a monitor */
};

/* Return the bits for the calls from one party to another. */
unsigned history_seen(const struct history *h, const struct party *from, const struct party *to);
bool history_has_gap(const struct history *h, int64_t from_ms, int64_t to_ms);
/* Sum the keys that `is_wanted` accepts, over the steps that overlap a time, without repeats. */
typedef bool history_key_fn(const struct history_key *k, const void *arg);
struct call_counts history_sum(const struct history *h, int64_t from_ms, int64_t to_ms,
                               history_key_fn *is_wanted, const void *arg);
/* Return the step that has this time, or NULL. */
const struct history_step *history_step_at(const struct history *h, int64_t at_ms);
static inline bool history_step_overlaps(const struct history_step *s, int64_t from_ms,
                                         int64_t to_ms)
{
    return s->start_ms < to_ms && s->start_ms + s->length_ms > from_ms;
}

/* The calls that have neither failed nor been rejected. */
uint64_t calls_served(const struct call_counts *c);

/* The reports of both ends about a set of calls. It starts zeroed. */
struct both_ends {
    struct call_counts seen;
    uint64_t connections, failed_connections; /* of `seen` */
    struct {
        uint64_t refused, broken, failed_connections;
    } repeated;
};

void both_ends_add(struct both_ends *b, const struct history_key *k, bool is_repeat,
                   const struct call_counts *c);
void both_ends_combine(const struct both_ends *b, struct call_counts *out);

void history_encode(const struct history *h, struct buf *out);
/* Returns NULL if the text is malformed. */
struct history *history_decode(struct str text, int64_t now_ms);
