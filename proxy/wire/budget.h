/* The memory that the buffers of one thread's connections may take together.
 *
 * Flow:      all traffic is in slices (bytes.h), which are counted. From a quarter of the limit on
 *            the budget is tight: each connection buffers one slice, and peers are asked for less.
 *            At the limit, sockets with much input are no longer read, and the budget's task is
 *            woken. It frees memory, and calls budget_resume.
 * Ownership: the worker's (proxy/worker/overload.h sets the limit).
 * Threads:   each has its own budget, or none and no limit.
 */
#pragma once

#include "mesh/os/loop.h"

#define BUDGET_NOTE_FULL   1u
#define BUDGET_TIGHT_BYTES (16u << 10) /* for each buffer */

struct io;

struct budget {
    size_t limit;    /* bytes */
    size_t exempt;   /* bytes that cannot be freed, and do not count */
    size_t promised; /* to peers, by windows that have grown (window.h) */
    struct task *task;
    struct list_node paused; /* struct io, in the order of their arrival */
};

/* How far a connection or a request had come when it last moved; sampled under pressure only. */
struct progress {
    uint64_t bytes;
    int64_t at_ms;
};

void budget_init(struct budget *b, struct task *task); /* without a limit */
void budget_enter(struct budget *b);                   /* for the calling thread */
void budget_leave(struct budget *b);                   /* harmless on another thread */

size_t budget_used(const struct budget *b);
/* Is less than an eighth in use? Then data may be kept just in case it is needed. */
bool budget_is_ample(void);
bool budget_is_tight(void);
/* Is memory so short that unsent data in the kernel matters too? */
bool budget_is_small(void);
/* The most that one buffer should hold now: LIMIT_STREAM_HIGH or BUDGET_TIGHT_BYTES. */
size_t budget_mark(void);

/* How much more may be promised: half the limit in all, and nothing while the budget is tight. */
size_t budget_unpromised(void);
void budget_promise(size_t bytes);
void budget_release(size_t bytes);

/* May the io read its socket? If not, it is queued for budget_resume. */
bool budget_admits(struct io *io);
/* Wakes as many paused readers as there is room for. */
void budget_resume(struct budget *b);
