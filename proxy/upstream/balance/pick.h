/* Picks the endpoint of an attempt, for requests, tunnels and mirrors.
 *
 * Flow:      pick_begin chooses an endpoint and counts it as active until pick_end. Code that needs
 *            the endpoint later, such as the access log, keeps a copy with pick_keep.
 * Ownership: an endpoint may leave its cluster at any time. A pick stays readable until pick_end, a
 *            copy until pick_forget.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/upstream/balance.h"
#include "proxy/worker/worker.h"

struct picked {
    const struct endpoint *endpoint; /* NULL: the address is not an endpoint */
    struct addr addr;
    struct endpoint_block *block; /* NULL: nothing is picked */
    struct shown_set *from; /* holds the endpoint and the block; NULL: only the block is held */
    /* Set if the adaptive balancer made the pick. Valid only in the same turn of the event loop. */
    struct cluster_view *adaptive_view;
    bool is_trial;
    bool is_watched; /* dial_watch.h: it is on another host, and there are others to try */
};

/* `original` is the client's destination, `tried` lists endpoints to avoid, and `hash` is that of
 * the request's key; each may be NULL. False if the cluster has no endpoint. */
bool pick_begin(struct worker *w, const struct cluster *c, const struct addr *original,
                const struct balance_tried *tried, const uint64_t *hash,
                struct picked *out) MUST_USE;
/* Like pick_begin, for the endpoint of a session (session.h). False if it is gone or down. */
bool pick_begin_session(struct worker *w, const struct cluster *c, uint64_t id,
                        struct picked *out) MUST_USE;
bool pick_has_session(struct worker *w, const struct cluster *c, uint64_t id);
/* Like pick_begin, for the endpoint at this address, even if it is down or withdrawn. */
bool pick_begin_again(struct worker *w, const struct cluster *c, const struct addr *at,
                      struct picked *out) MUST_USE;

typedef bool pick_test_fn(void *arg, const struct addr *endpoint);

/* Unless the pick passes the test, replace it by an endpoint of the cluster that does. The pick
 * must be from this turn of the event loop. Returns false if none passes; the pick has then
 * ended. */
bool pick_restrict(struct worker *w, const struct cluster *c, const struct balance_tried *tried,
                   const uint64_t *hash, pick_test_fn *passes, void *arg,
                   struct picked *p) MUST_USE;
/* Like pick_begin, for an address that stands in for the endpoints: that of a forward proxy. */
void pick_begin_at(struct worker *w, const struct cluster *c, const struct addr *at,
                   struct picked *out);
/* Have the adaptive balancer learn from the call, if it has made the pick. Call this in the same
 * turn, and adaptive_end before pick_end. */
void pick_observe(const struct picked *p, struct adaptive_call *call);
void pick_end(struct picked *p); /* harmless if nothing is picked */

/* Replace the copy in `to`, which starts all zero. */
void pick_keep(struct picked *to, const struct picked *from);
void pick_forget(struct picked *kept);

/* Does the cluster have an endpoint besides this one, which may have left it? */
bool pick_has_others(struct worker *w, const struct cluster *c, const struct addr *tried);
/* Would the next try, after a failed connect, go to a withdrawn endpoint (withdrawn.h)? */
bool pick_has_withdrawn(struct worker *w, const struct cluster *c,
                        const struct balance_tried *tried);
/* BALANCE_DIALLED: is that address an endpoint now? */
bool pick_has_dialled(struct worker *w, const struct cluster *c, const struct addr *at);
/* The endpoint of the cluster at this address. Its texts are valid during this turn. */
bool pick_find_dialled(struct worker *w, const struct cluster *c, const struct addr *at,
                       struct endpoint *out);
