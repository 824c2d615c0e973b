/* What a server does with its agents, given what it knows of itself and of the others. Pure
 * functions; steering.c acts on them.
 *
 * A server is cut off if its copy of the store is stale, or if it has not reached the writer for
 * PLACEMENT_WRITER_MS. What it does then depends on the others:
 *
 *     one of them is well              it closes, since its agents are better off there
 *     they answer, and none is well    it serves: etcd is down for all
 *     there are none                   it serves
 *     none answers                     it closes for PLACEMENT_TRIAL_MS in each PLACEMENT_ROUND_MS,
 * so that agents that can reach a better server leave
 *
 * Units: *_ms on the loop's clock.
 */
#pragma once

#include "cmd/server/peers/peers.h"

#define PLACEMENT_WRITER_MS 20000
#define PLACEMENT_ALONE_MS  10000 /* silence of the others before conclusions are drawn from it */
#define PLACEMENT_BETTER_MS 5000  /* servers lose and regain etcd a moment apart */
#define PLACEMENT_UNFIT_MS  4000  /* another server would be the better writer */
#define PLACEMENT_TRIAL_MS  30000
#define PLACEMENT_ROUND_MS  300000
#define PLACEMENT_UNEVEN_MS 10000 /* an uneven load lasts so long before sessions move */
#define PLACEMENT_MOVE_MIN  10u   /* a smaller surplus of sessions is not worth moving */

/* Since when each condition has held; 0 if it does not. It starts zeroed. */
struct placement {
    int64_t no_writer_ms, better_ms, alone_ms, trial_ms, uneven_ms, unfit_ms;
};

struct placement_facts {
    int64_t now_ms;
    const struct peer_server *const *servers; /* this one first, with its sessions and staleness */
    size_t count;
    bool reaches_writer;
};

struct placement_verdict {
    bool is_cut_off;
    bool closes;
    bool resigns;                   /* it is the writer, and another server has better links */
    bool is_fit;                    /* it is not the writer, and has links to all live servers */
    size_t surplus;                 /* sessions to pass on, from now on; 0: no new verdict */
    const struct peer_server *best; /* the other server that is well and has the fewest, or NULL */
};

struct placement_verdict placement_decide(struct placement *s, const struct placement_facts *f);
