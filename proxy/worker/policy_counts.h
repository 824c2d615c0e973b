/* Counts how often rules of AuthorizationPolicies refused, audited, or would have refused in a dry
 * run.
 *
 * Ownership: one table per proxy. A count outlives its policy.
 * Threads:   any. Requests that are allowed are not counted, and cost nothing.
 * Limits:    POLICY_COUNTS_MAX; further rules are counted as "other".
 */
#pragma once

#include <pthread.h>

#include "mesh/base/map.h"
#include "mesh/snapshot/policy.h"

/* Limit (Telemetry): Label sets of the decisions of policies that a worker counts.
 * If exceeded: Further ones are counted as `other`. */
#define POLICY_COUNTS_MAX 4096u

struct policy_counts {
    pthread_mutex_t lock;
    struct map by_labels; /* -> uint64_t * */
};

void policy_counts_init(struct policy_counts *t);
void policy_counts_done(struct policy_counts *t);
/* The rule is NULL if no ALLOW rule matched. */
void policy_counts_add(struct policy_counts *t, const struct policy_set *set,
                       const struct authorization_rule *r);
void policy_counts_print(struct policy_counts *t, struct buf *out);
