/* Whether the first worker alone can serve the calls of this host's programs.
 *
 * Calls that are spread over workers cost more than the same calls on one: more threads wake, each
 * has its own connections to endpoints, and fewer calls share a packet. But a busy proxy needs all
 * workers, and most connections cannot leave theirs. So while the proxy is quiet, the first worker
 * takes only new connections to a destination whose connections use HTTP/1 and end at once. One
 * that lasts after all leaves when the proxy is busy (proxy/downstream/conn_move.c).
 *
 * Kept connections are not gathered on one worker: that saves no CPU time, and raises the p99.
 *
 * Flow:      a worker reports each call on such a connection. That is also when the CPU time is
 *            read, so an idle proxy needs no timer.
 * Threads:   any worker.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/addr.h"

#define PACKING_SAMPLE_MS    20
#define PACKING_BUSY_PERCENT 70   /* of one core, used by all workers together */
#define PACKING_WAIT_US      150  /* that calls would wait for one worker, on average */
#define PACKING_BURST_CALLS  16u  /* that a worker finishes in 1 ms: they wait for each other */
#define PACKING_CALM_MS      1000 /* from the last sign of load until the proxy is quiet */
#define PACKING_BRIEF_MS     50   /* a connection that ends sooner is brief */
#define PACKING_BRIEF_COUNT  16u  /* in a row, before the next is expected to be brief */
#define PACKING_DESTINATIONS 64u  /* that are remembered; each hides others of its hash */

struct worker;

/* What all workers have done in some time. */
struct packing_use {
    int64_t ms, cpu_us, calls;
};

/* The state of the proxy. It starts zeroed, which is not quiet. */
struct packing {
    atomic_bool is_quiet;
    atomic_llong sampled_ms, cpu_us, calls; /* the totals of the last reading */
    atomic_llong busy_ms;                   /* the last sign of load */
};

struct packing_destination {
    struct addr at;
    unsigned brief_count;
    int64_t ended_ms; /* the last of them */
};

/* The state of one worker. */
struct packing_worker {
    atomic_int clock;   /* of its thread's CPU time; 0: the thread has not started */
    atomic_int guests;  /* its connections that belong to others, less its own that are away */
    atomic_llong calls; /* that it has reported */
    int64_t burst_ms;
    unsigned burst_calls; /* of that millisecond */
    struct packing_destination destinations[PACKING_DESTINATIONS];
};

void packing_start(struct worker *w); /* on the worker's new thread */
/* Count a finished request on a connection that stays open. */
void packing_note_request(struct worker *w);
/* Count the end of a connection to `at`. */
void packing_note_end(struct worker *w, const struct addr *at, int64_t open_ms);
/* Have the worker's latest connections to `at` been brief? */
bool packing_expects_brief(struct worker *w, const struct addr *at);

static inline bool packing_is_quiet(const struct packing *p)
{
    return atomic_load_explicit(&p->is_quiet, memory_order_relaxed);
}

/* The decision, for tests: `use` is of the time up to `now_ms`. */
void packing_judge(struct packing *p, int64_t now_ms, struct packing_use use);
