/* Decides which causes a receiver has to be told of. An alert follows one cause:
 *
 *     pending -> (it has lasted for `wait_ms`) due -> told -> (it has been gone as long) pending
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

enum alert_news { NEWS_NONE, NEWS_BEGAN, NEWS_ENDED };

struct alert {
    struct str facts[FACTS]; /* one line each */
    enum { ALERT_PENDING, ALERT_DUE, ALERT_TOLD } state;
    enum alert_news news; /* what the message in progress says of it */
    /* private */
    int64_t lasted_ms, absent_ms;
    int64_t quiet_ms; /* for which its incident has been listed without another bad call */
    unsigned relapses;
    bool is_stored;
};

struct alerts {
    struct map by_key;
    struct str group; /* of the message in progress */
    size_t left_out;  /* causes, in the last round */
};

struct alerts_round {
    struct str time;
    int64_t elapsed_ms; /* since the last round */
    int64_t wait_ms;
    /* Another server sends now. Follow only the alerts that it cannot know from the store. */
    bool is_replaced;
};

void alerts_done(struct alerts *all);
void alerts_observe(struct alerts *all, const struct causes *causes, const struct alerts_round *r);
/* Set `news` of the alerts of the next message, and return whether there are any. */
bool alerts_choose(struct alerts *all, int64_t wait_ms);
void alerts_end_message(struct alerts *all, bool is_delivered);

/* What the receiver knows, as an object for the store. Decoding keeps the present alerts, and notes
 * which of them the store has. */
void alerts_encode(const struct alerts *all, struct json_writer *w);
void alerts_decode(struct alerts *all, const struct node *stored);
