/* Runs a call that can wait on a thread of its own, with a deadline: a look-up in a user
 * directory, a file on a mount that may hang, a long computation.
 *
 * Flow:      `work` runs on a new thread. `done` then runs on the loop, or at the deadline if that
 *            comes first. A thread cannot be interrupted, so late work runs on and its result is
 *            dropped.
 * Ownership: the job owns `data`. `work` may touch nothing else that is not thread-safe, because
 *            it can outlive the owner and the loop. `release` is called exactly once, last, on
 *            either thread.
 * Errors:    ERR_IO at the deadline, and at once while late work on the same subject still runs,
 *            so that retries do not pile up threads. ERR_LIMIT if there is no thread.
 * Threads:   a handle belongs to the thread of its loop. The new thread blocks all signals.
 * Limits:    OFFLOAD_THREADS_MAX in a process.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* Limit (Proxy): Threads of a process for calls that can hang, such as look-ups of users.
 * If exceeded: A further call fails. */
#define OFFLOAD_THREADS_MAX 256u

struct loop;
struct offload;

struct offload_job {
    struct str subject; /* what may not answer, for messages: a path, "the user directory" */
    void *data;
    void (*work)(void *data);
    void (*release)(void *data);
};

/* Called on the loop, at most once; the handle is invalid from then on. `failure` is NULL if the
 * work has ended, and `data` is NULL if it has not. */
typedef void offload_fn(void *owner, void *data, const struct err *failure);

/* Never calls `done` itself. A deadline of 0 is none. */
struct offload *offload_start(struct loop *l, const struct offload_job *job, int64_t deadline_ms,
                              offload_fn *done, void *owner);
/* Give the work `wait_ms` to end, and call `done` now if it does. For work that is nearly always
 * quick, and whose result is wanted within this turn. */
void offload_hurry(struct offload *o, int64_t wait_ms);
/* `done` will not be called. Every job must be done or cancelled before its loop is freed. NULL is
 * fine. */
void offload_cancel(struct offload *o);

/* For a caller that cannot go on later: wait for the work, for `wait_ms` at most. On success the
 * caller has `data` back, and releases it. On failure the job keeps it. */
int offload_call(const struct offload_job *job, int64_t wait_ms, struct err *err) MUST_USE;
/* Start work whose end nobody awaits. */
int offload_detached(const struct offload_job *job, struct err *err) MUST_USE;
