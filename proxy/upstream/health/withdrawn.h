/* Finds out which endpoints are serving when updates from the server are late or missing. An agent
 * refuses calls to an instance that is unhealthy, a standby or drained (proxy/worker/refusals.h),
 * so a caller can find out by trying.
 *
 * Flow:      a set keeps its withdrawn endpoints. A call tries them when no other serves. Probes
 *            try them in the background while the server's information may be out of date. One that
 *            accepts is shown as serving, and one that refuses as withdrawn, until the server says
 *            something new about it. Everything else that reads a view sees only the corrected set.
 * Calls:     a refusal comes before the application has got a byte. It ends the wait for a
 *            connection with OUTCOME_NO_ENDPOINT, and the call picks again. It uses no retry, and
 *            counts as no failure.
 * Roles:     an exclusive role has one holder: the one that was found last, or else the server's.
 *            Another is found if it accepts after the holder has refused, failed that very call
 *            or failed a probe. It is also found if it tells a probe of a promotion that is later
 *            than all that the server or this agent knows. So a former primary that returns gets no
 *            calls. One that the server has rejected is tried only while there is no server, or
 *            while the server has missed that its own choice refuses.
 * Sites:     a gateway between networks does all this for its instances, with its callers'
 *            ClientHellos. It refuses a handshake if none serves, and is then withdrawn like one.
 * Threads:   the worker's. The state of an endpoint is shared, and atomic.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/addr.h"
#include "mesh/base/str.h"

/* Limit (Proxy): Instances that may refuse one call because they are unhealthy, standbys or
 * drained.
 * If exceeded: The call fails with the flag UH. */
#define WITHDRAWN_TRIES_MAX 16u
/* after an endpoint refuses a call, no other call tries it for this long */
#define WITHDRAWN_REST_MS 100
#define WITHDRAWN_SEEK_MS 250 /* between the probes of a possible successor */

struct balance_tried;
struct cluster;
struct cluster_table;
struct cluster_view;
struct endpoint;
struct endpoint_block;
struct io;
struct shown_set;
struct upstream_wait;
struct worker;

struct withdrawn_state {
    bool is_by_server;       /* the block is that of an endpoint that the server has withdrawn */
    atomic_bool is_refusing; /* by its last answer */
    atomic_bool has_failed;  /* the last probe got no answer */
    atomic_llong found_ms;   /* when it last accepted while it was withdrawn; 0: it has not */
    /* the latest promotion time that it has reported, by its own wall clock */
    atomic_llong promoted_ms;
    /* since when its agent has refused the name to every probe; 0: it did not refuse the last */
    atomic_llong disclaimed_ms;
    atomic_llong awaited_until_ms; /* calls wait for the probe that is under way; 0: they do not */
    atomic_llong next_call_ms, next_probe_ms;
};

enum dial_result { DIAL_REFUSED, DIAL_PROBE_REFUSED, DIAL_FAILED };

/* What a call or a probe has learned from an endpoint that accepts. */
struct acceptance {
    int64_t began_ms;    /* of the dial */
    int64_t promoted_ms; /* 0: none is known */
    bool is_sought;      /* it was tried because no other served, or may serve beside the others */
};

/* ---- for views ---- */

/* Discard the recorded answers of endpoints for which the server has sent an update. */
void withdrawn_follow_server(const struct shown_set *before, const struct shown_set *listed,
                             bool is_informed);
/* Return the index of the holder of an exclusive role that was found last, or BALANCE_NONE. */
size_t withdrawn_find_holder(const struct shown_set *listed);
/* Return a reference to the corrected set, or NULL if that is `shown`, which may be NULL. */
struct shown_set *withdrawn_correct(struct shown_set *listed, const struct shown_set *shown);

/* True if a server has been connected long enough to have heard from the instances' hosts too. */
bool withdrawn_is_server_informed(const struct cluster_table *t, int64_t now_ms);
/* True if the server's holder of an exclusive role has given it up, and the server has not said so
 * in its usual time; or if that holder is down, and the server does not know of the last promotion.
 * A session with a server that is cut off or paused ends only much later. */
bool withdrawn_is_server_late(const struct cluster_view *v);
/* Discard a holder that this agent found and the server has rejected. Call only while the server is
 * informed, and not late. */
void withdrawn_forget_rejected(struct worker *w, const struct cluster_view *v);

/* ---- for calls ---- */

/* Does an endpoint of the view serve, as far as is known? `tried` may be NULL. */
bool withdrawn_has_serving(const struct cluster_view *v, const struct balance_tried *tried);
bool withdrawn_may_try(const struct cluster_view *v, size_t i);
/* Return the index of a withdrawn endpoint that the call is to try, or BALANCE_NONE. */
size_t withdrawn_choose(const struct cluster_view *v, const struct balance_tried *tried);
/* For an endpoint on this host, which is reached without a handshake. */
bool withdrawn_is_refused_here(const struct worker *w, const struct cluster *c,
                               const struct endpoint *e);
void withdrawn_note(struct worker *w, const struct endpoint *e, struct endpoint_block *b,
                    enum dial_result result);
void withdrawn_note_dial(struct worker *w, const struct cluster_view *v, const struct addr *to,
                         enum dial_result result);

void withdrawn_note_acceptance(struct worker *w, const struct shown_set *s, size_t i,
                               const struct acceptance *a);
/* A withdrawn endpoint has accepted a call whose dial began at that time. */
void withdrawn_note_call(struct worker *w, const struct cluster_view *v, const struct addr *to,
                         int64_t began_ms);

/* ---- withdrawn_probe.c ---- */

/* An open TCP connection to a service with roles. */
struct withdrawn_session {
    struct addr to;
    const struct io *io;
};

/* Start the probes that are due, as the caller with that identity. `session` may be NULL. Returns
 * true if it is to be called again after WITHDRAWN_SEEK_MS. */
bool withdrawn_probe(struct worker *w, const struct cluster *c, struct str identity,
                     const struct withdrawn_session *session);
/* For a gateway whose caller does not ask to be refused: without a server, only a probe shows that
 * an endpoint has stopped serving. */
void withdrawn_probe_serving(struct worker *w, const struct cluster *c, struct str identity);
void withdrawn_probes_close(struct worker *w);

/* ---- withdrawn_delay.c ---- */

/* Returns true if the call has to wait for probes. It then goes on to its endpoint if that has the
 * role, and otherwise ends with OUTCOME_NO_ENDPOINT. */
bool withdrawn_delay(struct upstream_wait *wait);
void withdrawn_end_delay(struct upstream_wait *wait);
void withdrawn_delays_close(struct worker *w);
