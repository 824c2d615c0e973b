/* Changes of documents take their turn, and a large one is made in many turns of the loop, so that
 * the server keeps answering. On the writer, the queue also undoes a change that is not confirmed
 * in time, and sweeps what unfinished commits have left.
 *
 * Flow:      the API adds a job; `done` is called once, possibly before change_queue_add returns.
 * Ownership: server.c owns the queue. A job is the caller's, and lives until it is done or
 *            canceled.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/change/change.h"

struct change_job {
    struct change change;
    struct ledger_audit who;
    struct change_result result;
    void (*done)(struct change_job *job, enum change_outcome outcome);
    struct list_node link; /* private */
};

struct change_queue *change_queue_new(const struct change_target *to, struct err *err);
void change_queue_free(struct change_queue *q); /* after its callers' jobs; NULL is fine */

void change_queue_add(struct change_queue *q, struct change_job *job);
/* Withdraw a job that is not done. Nothing of it is committed, unless it waits for etcd. */
void change_queue_cancel(struct change_queue *q, struct change_job *job);

/* Keep a revision for good. That is no error for the head if none awaits confirmation.
 * ERR_CONFLICT: it is another one, or it is being undone. */
int change_queue_confirm(struct change_queue *q, int64_t revision, const struct ledger_audit *who,
                         struct err *err) MUST_USE;
