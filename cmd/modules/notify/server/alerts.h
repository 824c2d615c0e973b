/* Decides which causes a receiver has to be told of. An alert follows one cause:
 *
 *     pending -> (it has lasted for `wait_ms`) firing -> (it has been gone as long) resolved
 *
 * Flow:      there is no queue. Each message has what the receiver does not know yet, so a retry
 *            has the latest state.
 * Ownership: texts are copied. It starts zeroed.
 * Threads:   one; the functions read no clock.
 * Limits:    ALERTS_MAX, ALERTS_ALIKE_MAX, ALERT_TEXT_MAX, ALERT_RETRY_MS.
 */
#pragma once

#include "cmd/modules/notify/server/causes.h"
#include "mesh/format/json_writer.h"

/* Limit (Telemetry): Causes that a server follows for notifications.
 * If exceeded: Further ones are only counted. */
#define ALERTS_MAX 400u
/* Limit (Telemetry): Causes with one code that a server follows for notifications.
 * If exceeded: Further ones are only counted. */
#define ALERTS_ALIKE_MAX 20u
/* Limit (Telemetry): Size of a sentence in a notification. If exceeded: It is cut. */
#define ALERT_TEXT_MAX 600u
/* Limit (Telemetry): Time after the end of a cause for which its notification is retried.
 * If exceeded: It is dropped. */
#define ALERT_RETRY_MS 86400000

#define ALERT_URGENT_MS 60000 /* the longest wait of a critical cause */

enum alert_state { ALERT_PENDING, ALERT_WARNING, ALERT_CRITICAL, ALERT_RESOLVED };

struct alert {
    struct str facts[FACTS]; /* one line each; they change no more once the receiver has them */
    struct str fingerprint;
    struct str group;           /* the same for those that one message has announced */
    int64_t since_ms, until_ms; /* of the wall clock */
    enum alert_state due;       /* the highest severity that it has earned */
    enum alert_state told;      /* what the receiver knows */
    enum alert_state sending;   /* what the message in progress says; ALERT_PENDING: nothing */
    /* private */
    int64_t lasted_ms, critical_ms, absent_ms;
    unsigned relapses;
    bool is_seen, is_stored;
};

struct alerts {
    struct map by_key;
    struct str group; /* of the message in progress */
    size_t left_out;  /* causes, in the last round */
};

struct alerts_round {
    int64_t wall_ms;
    int64_t elapsed_ms; /* since the last round */
    int64_t wait_ms;
    struct str revision; /* words about the latest, for a cause that blames none */
    bool takes_new;      /* false: only follow the present alerts to their end */
};

void alerts_done(struct alerts *all);
void alerts_observe(struct alerts *all, const struct causes *causes,
                    const struct alerts_round *round);
/* Set `sending` of the alerts of the next message, and return whether there are any. */
bool alerts_choose(struct alerts *all, int64_t wait_ms);
void alerts_end_message(struct alerts *all, bool is_delivered);

/* What the receiver knows, as an array for the store. Decoding keeps the present alerts. */
void alerts_encode(const struct alerts *all, struct json_writer *w);
void alerts_decode(struct alerts *all, const struct node *list);
void alerts_mark_stored(struct alerts *all);
/* Another server takes over: keep only the firing alerts that it cannot know from the store. */
void alerts_hand_over(struct alerts *all);
