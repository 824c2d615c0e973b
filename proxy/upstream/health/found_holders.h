/* The holders of exclusive roles (such as a primary) that this agent has found itself, and that
 * differ from what the server reported (withdrawn.h). They are kept across a restart, after which a
 * former primary must not get the calls again.
 *
 * Flow:      views note and recall them. cmd/agent/state/unreachable_file.c stores them.
 * Ownership: the list belongs to the cluster_table.
 * Threads:   any, under the table's lock, which these functions take.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/str.h"

/* Limit (Proxy): Primaries that an agent has found without a server, and remembers when it
 * restarts.
 * If exceeded: After a restart, it first tries the primary that the server has named. */
#define FOUND_HOLDERS_MAX 64u

struct cluster_table;
struct shown_set;

struct found_holder {
    struct str cluster; /* owned by the list */
    struct addr found;
    struct addr listed; /* the server's holder at that time; family 0: it had none */
};

struct found_holders {
    struct found_holder *items;
    size_t count;
    unsigned changes;
};

typedef void found_holder_fn(void *arg, const struct found_holder *h);

void found_holders_done(struct found_holders *all);
/* Record the holder that this agent has found for the cluster. If there is none, or it is the one
 * that the server lists, delete the record. */
void found_holders_note(struct cluster_table *t, struct str cluster,
                        const struct shown_set *listed);
/* Give the role to the recorded holder, unless the server has named another since. */
void found_holders_recall(struct cluster_table *t, struct str cluster,
                          const struct shown_set *listed);
void found_holders_import(struct cluster_table *t, const struct found_holder *h);
/* Returns the number of changes so far. */
unsigned found_holders_export(struct cluster_table *t, found_holder_fn *fn, void *arg);
