/* Counts how often rules of AuthorizationPolicies refused, audited, or would have refused in a dry
 * run. It also keeps the callers that such policies, those on trial, would have refused.
 *
 * Ownership: one table per proxy. A count outlives its policy; the callers are forgotten when a
 *            policy on trial changes.
 * Threads:   any. Requests that are allowed are not counted, and cost nothing.
 * Limits:    POLICY_COUNTS_MAX; further rules and callers are counted as "other".
 */
#pragma once

#include <pthread.h>

#include "mesh/base/map.h"
#include "mesh/format/json_writer.h"
#include "mesh/snapshot/policy.h"

struct stream_info;

/* Limit (Telemetry): Label sets of the decisions of policies that a worker counts.
 * If exceeded: Further ones are counted as `other`. */
#define POLICY_COUNTS_MAX 4096u

struct policy_counts {
    pthread_mutex_t lock;
    struct map by_labels; /* -> uint64_t * */
    struct map callers;   /* "NAMESPACE/SERVICE CALLER" -> struct trial_caller * */
    int64_t since_ms;     /* of `callers`, on the wall clock */
    bool is_since_start;  /* these trials are older than the process */
    uint64_t trials;      /* the digest of the policies that they are of */
};

void policy_counts_init(struct policy_counts *t);
void policy_counts_done(struct policy_counts *t);
/* The rule is NULL if no ALLOW rule matched. */
void policy_counts_add(struct policy_counts *t, const struct policy_set *set,
                       const struct authorization_rule *r, const struct stream_info *s);
/* List the caller of a connection that is open already, if the set is on trial. */
void policy_counts_add_open(struct policy_counts *t, const struct policy_set *set,
                            const struct stream_info *s, int64_t wall_ms);
/* Forget the callers if the policies on trial are others. Each worker calls it. */
void policy_counts_set_trials(struct policy_counts *t, uint64_t trials, int64_t wall_ms);
/* Write the members "time" and "callers". */
void policy_counts_write_callers(struct policy_counts *t, struct json_writer *w);
void policy_counts_print(struct policy_counts *t, struct buf *out);
