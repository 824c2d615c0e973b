/* What is offered to one Envoy while it moves from one configuration to the next. No resource may
 * refer to one that Envoy lacks, so a change is made in rounds of these steps:
 *
 *     1. new and changed clusters, with their endpoints and secrets
 *     2. filters that are in use, once Envoy has the new clusters
 *     3. listeners, once it has the filters
 *     4. routes, once it has the listeners
 *     5. filters that become idle, once it has the routes
 *     6. the removal of what is unused, some time after it has all that and refuses none of it
 *
 * A change during a round waits for the next one, except a change of endpoints or secrets.
 *
 * Envoy waits for the names of a cluster to be resolved, so that its new version loses no call. But
 * a starting Envoy serves nothing meanwhile. After ENVOY_START_MS it gets clusters that do not
 * wait, and keeps each until that changes.
 *
 * Flow:      the server calls envoy_rollout_step after each new configuration and each answer of
 *            the Envoy. Streams, polls and exports all serve `offers`.
 * Ownership: the caller's; all zero is empty. It holds references to encoded resources.
 * Threads:   pure.
 * Source:    Envoy, "xDS REST and gRPC protocol", "Eventual consistency considerations".
 */
#pragma once

#include "cmd/modules/envoy/translate/config.h"

#define ENVOY_STEP_MS   10000 /* the longest wait for an answer */
#define ENVOY_UNUSED_MS 10000 /* for requests that began under the old routes */
#define ENVOY_REREAD_MS 20000
#define ENVOY_START_MS  3000

/* Of one resource to an Envoy that polls, or of all its listeners or clusters. */
struct envoy_delivery {
    bool is_polled, is_answered;
    unsigned attempts;    /* responses with this version */
    struct str rejection; /* on the heap */
};

struct envoy_offer {
    struct buf *text; /* a reference (encoded.h) */
    bool names_files;
    bool is_unused;
    int64_t remove_ms; /* 0: not decided */
    struct envoy_delivery delivery;
};

enum envoy_step {
    ENVOY_STEP_NONE,
    ENVOY_STEP_CLUSTERS,
    ENVOY_STEP_FILTERS,
    ENVOY_STEP_LISTENERS,
    ENVOY_STEP_ROUTES
};

struct envoy_rollout {
    struct map offers[XDS_TYPES];            /* name -> struct envoy_offer * */
    struct envoy_delivery whole[XDS_TYPES];  /* of listeners and clusters */
    struct map staged[XDS_TYPES];            /* for the later steps of this round: struct buf * */
    struct map staged_idle;                  /* the same for idle filters */
    enum envoy_step step;                    /* that waits for an answer */
    int64_t step_end_ms, reread_ms, next_ms; /* the last: when a call is due; 0: never */
    int64_t start_end_ms;                    /* 0: Envoy is not starting */
    bool is_behind;                          /* the configuration is newer than this round */
    bool has_begun, is_respelled;
};

/* Bits by enum xds_type. */
struct envoy_answers {
    unsigned pending, refused;
    bool is_starting; /* it has asked for clusters, and not yet for listeners */
    bool is_absent;   /* with files: Envoy reads them in the order of writing, and never answers */
};

/* `is_new`: `wanted` differs from that of the last call. Returns a bit for each type whose offers
 * have changed. */
unsigned envoy_rollout_step(struct envoy_rollout *r, const struct envoy_config *wanted, bool is_new,
                            struct envoy_answers answers, int64_t now_ms);
bool envoy_rollout_is_complete(const struct envoy_rollout *r); /* apart from removals */
void envoy_rollout_done(struct envoy_rollout *r);              /* wipes the keys */
