/* The filter chain of a request, or of a TCP connection before it is relayed.
 *
 * Flow:      the snapshot lists the filter instances (mesh/snapshot/filters.h); exchange.c and
 *            tunnel.c run them. Authentication and authorization run before routing, the others
 *            after it. `begin` is called first, and `resume` each time the event that a filter
 *            waits for has occurred. `response` sees every response head, including local replies.
 * State:     one filter_run per instance and request, with state_bytes for the filter, in the
 *            request's arena.
 * End:       when the request ends, calls are cancelled, timers are stopped, and `end` is called.
 * Bodies:    a filter that returns FILTER_BODY has the body buffered.
 * Threads:   the worker's.
 */
#pragma once

#include "mesh/snapshot/filters.h"
#include "proxy/http/call.h"
#include "proxy/telemetry/stream_info.h"

struct extension_flow;
struct recheck;

enum filter_verdict {
    FILTER_CONTINUE,
    FILTER_PAUSE, /* until the event of filter_wait or filter_call */
    FILTER_BODY,  /* until run->body_max bytes of the body are there, or all of it */
    FILTER_LATER, /* until the next snapshot; then the chain restarts */
    FILTER_REPLY, /* `answer`; a TCP connection is closed for its reason */
};

/* A local reply. */
struct filter_answer {
    enum outcome why;
    struct http_head head;
    struct str body;
};

struct filter_run {
    struct filter_run *next;
    struct filter_chain *chain;
    const struct filter *filter;
    const struct filter_instance *instance;
    struct timer timer;
    struct proxy_call *call; /* NULL: none was made */
    size_t body_max;         /* with FILTER_BODY */
    _Alignas(max_align_t) char state[];
};

struct filter {
    const char *name;
    size_t state_bytes;  /* all zero at first */
    bool before_routing; /* routes may depend on its result */
    enum filter_verdict (*begin)(struct filter_run *r, struct filter_answer *answer);
    /* NULL: it never waits */
    enum filter_verdict (*resume)(struct filter_run *r, struct filter_answer *answer);
    /* `begin` for TCP; NULL: not for it */
    enum filter_verdict (*connection)(struct filter_run *r, struct filter_answer *answer);
    /* in place of `begin` if an earlier filter has replied; may be NULL */
    void (*skip)(struct filter_run *r);
    void (*response)(struct filter_run *r, struct http_head *h); /* may be NULL */
    void (*end)(struct filter_run *r);                           /* may be NULL */
};

/* An external authorizer that has been called for a request. */
struct filter_provider {
    struct filter_provider *next;
    struct str name;
};

/* The filters of one request or TCP connection. */
struct filter_chain {
    struct worker *worker;
    struct stream_info *info;
    /* the request head, which filters may edit before routing; NULL for TCP */
    struct http_head *head;
    const struct http_head *unedited;  /* the head before filter_edit; NULL: not edited */
    struct snap *snap;                 /* for calls */
    const struct bytes *body;          /* kept for FILTER_BODY; NULL: it has been forwarded */
    struct extension_flow *extensions; /* extension.h; NULL: none is for this request */
    struct task *task;                 /* woken with `note` when a filter can resume */
    unsigned note;
    const struct filter_list *lists[2]; /* of the listener, of the route */
    size_t at[2];
    struct filter_run *first, *last; /* those that have begun, in their order */
    enum filter_verdict waits;       /* what the last run waits for; FILTER_CONTINUE: nothing */
    bool is_due;                     /* the wait is over */
    /* For recheck.h: */
    const struct http_head *with_tokens; /* the head that the token filter saw, or NULL */
    const struct http_head *authorized;  /* the head that policies saw; NULL: `head` */
    struct filter_provider *providers;
    struct recheck *recheck; /* waits for authorizers; usually NULL */
    enum outcome revoked;    /* why new rules refuse it; OUTCOME_NONE: they do not */
};

/* An exchange calls these, for a listener with extensions (proxy/module.h). */
struct extension_hooks {
    /* Before the first filter: returns the stream that stands in front of the client's. */
    struct stream *(*wrap)(struct stream *s, struct filter_chain *chain);
    /* For a filter that needs the body: true once chain->body has all of it, or `max` bytes. */
    bool (*hold)(struct filter_chain *chain, size_t max);
    /* After all filters have accepted the request: lets the body flow. */
    void (*open)(struct filter_chain *chain);
};

/* Start the listener's filters before routing, or the remaining ones of the listener and the route
 * (which may be NULL). */
void filters_begin(struct filter_chain *c, const struct filter_list *listener,
                   const struct filter_list *route);
enum filter_verdict filters_step(struct filter_chain *c, bool before_routing,
                                 struct filter_answer *answer);
void filters_response(struct filter_chain *c, struct http_head *h);
void filters_end(struct filter_chain *c);  /* cancels waits; harmless if no filter began */
void filters_undo(struct filter_chain *c); /* also restores the unedited head */

/* ---- for filters ---- */

/* A copy of the head as it is now, which later edits do not change. */
const struct http_head *filter_keep_head(struct filter_chain *c);
void filters_add_provider(struct filter_chain *c, struct str name); /* copies the name */
bool filters_have_provider(const struct filter_chain *c, struct str name);

/* The request head, for changes before routing. */
struct http_head *filter_edit(struct filter_run *r);
void filter_wait(struct filter_run *r, int64_t ms);
/* Start a call that belongs to the run. False if the cluster has no endpoint. */
bool filter_call(struct filter_run *r, const struct call_options *o);
/* Fill in a local reply with the outcome's body. gRPC callers get `grpc_status`, or the equivalent
 * of `status` if it is -1. */
void filter_refusal(struct filter_run *r, enum outcome why, unsigned status, int grpc_status,
                    struct filter_answer *answer);
