/* A request that the proxy itself sends through a cluster, with the cluster's pools, TLS and
 * limits.
 *
 * Flow:      call_open takes the head. The body is given at once, or by call_feed and call_finish.
 *            When the call is over, the owner's task is woken, reads `outcome` and the response,
 *            and closes the call. A call without an owner drops its response and closes itself
 *            (mirror.c).
 * Ownership: the owner's until call_close, which cancels it; the worker's if it has no owner.
 * Limits:    one deadline for the whole call; answer_max bytes of response body. The call fails if
 *            more than LIMIT_STREAM_HIGH bytes wait to be sent.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/upstream/health/dial_watch.h"

struct client;

struct call_options {
    struct snap *snap;
    const struct cluster *cluster; /* within snap */
    const struct http_head *head;  /* copied */
    const struct bytes *body;      /* shared; NULL: none */
    bool has_more;                 /* the body goes on, by call_feed */
    /* the owner is also woken while the response arrives, and takes it from `answer`; the body may
     * be answer_max bytes behind */
    bool is_streamed;
    int64_t timeout_ms; /* for the whole call */
    size_t answer_max;
    enum upstream_protocol protocol;
    struct str host;     /* for SNI */
    struct str identity; /* selects the client certificate; empty: the default */
    /* for clusters that dial where the client was going; NULL: nowhere */
    const struct addr *original;
    /* the client whose request this copies, and whom the host's firewall must let call the
     * endpoint; NULL: the call is the proxy's own */
    struct client *caller;
    /* a forward proxy to go through instead of an endpoint, and its CONNECT request (copied); the
     * cluster must originate TLS. Empty: none */
    struct addr proxy;
    struct str tunnel_request;
    struct task *owner; /* NULL: the response is dropped */
    unsigned note;
};

struct proxy_call {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node link; /* in struct mirrors, if it has no owner */
    struct list_node feed; /* the feeder's, until the body is complete */
    struct worker *worker;
    struct snap *snap;
    struct task *owner;
    unsigned note;
    struct picked to;
    struct adaptive_call observed;
    struct dial_watch watch;
    struct upstream_wait wait;
    struct stream *stream; /* NULL until connected; its in_head and in_trailers are the answer's */
    struct breaker *counted;
    struct http_head head;
    struct bytes body; /* what waits to be sent */
    struct bytes sent; /* of a body that the endpoint's agent may yet refuse (unsent.h) */
    uint8_t refusals;
    bool complete; /* nothing will be added to `body` */
    bool is_streamed, done;
    enum outcome outcome; /* once done: OUTCOME_ANSWERED, or why there is no whole answer */
    struct bytes answer;
    size_t answer_max;
    struct arena arena;
};

/* NULL: the cluster has no endpoint, or none that the caller may call. */
struct proxy_call *call_open(struct worker *w, const struct call_options *o);
/* Append the first `n` bytes of `from`, which keeps them. False if the call has ended because it
 * fell behind. */
bool call_feed(struct proxy_call *c, const struct bytes *from, size_t n);
void call_finish(struct proxy_call *c);
void call_close(struct proxy_call *c);

/* The calls of a worker that have no owner: its SLOT_MIRRORS. */
struct mirrors {
    struct list_node calls;
    size_t count;
};

static inline struct mirrors *mirrors_of(const struct worker *w)
{
    return w->slots[SLOT_MIRRORS];
}
