/* Runs extensions (mesh/snapshot/extension.h) on a request and its response, for any engine.
 *
 * Flow:      filter.c begins a run for each extension, at the place of its phase among
 *            the filters, and passes it the request head. Everything else goes through a stream
 *            that wraps the client's (extension.c). A run has one stage for each message, and the
 *            output of a stage is the input of the next. Responses pass in reverse order, as in
 *            Envoy, including local replies. An exchange without extensions has no such stream.
 * Engines:   each is a table of functions, listed in filter.c. They must not block: they
 *            start slow work and return EXTENSION_WAIT. They edit stage->head, ->body and
 *            ->trailers in place.
 * Ownership: runs live in the request's arena. `end` is called when the request is over, even if a
 *            stage is waiting.
 * Threads:   the worker's.
 * Limits:    a buffered body has LIMIT_EXTENSION_BODY_BYTES by default: 413, or 500 for a response.
 */
#pragma once

#include "mesh/base/limits.h"
#include "mesh/snapshot/extension.h"
#include "proxy/http/call.h"
#include "proxy/http/filter.h"
#include "proxy/worker/worker.h"

struct extension_flow;
struct extension_run;

enum extension_verdict {
    EXTENSION_GO, /* forward the head or piece in its current form */
    /* buffer it, and call again with the next piece appended; never if `is_last` */
    EXTENSION_MORE,
    /* of a head: hold it until the engine has seen the first piece of the body, of any size */
    EXTENSION_PEEK,
    /* `resume` is called once the stage's call has ended, or after extension_ready */
    EXTENSION_WAIT,
    /* send run->reply instead, or reset the stream if the response has begun */
    EXTENSION_REPLY,
    EXTENSION_FAIL, /* the extension has failed; extension->failure applies */
};

/* One message, the request or the response, at one run. */
struct extension_stage {
    struct extension_run *run;
    bool is_response;
    bool has_head;  /* the head is not forwarded yet, and may be edited */
    bool sees_body; /* set by the engine with the head: call `body` for each piece */
    /* likewise: pieces keep their sizes, so Content-Length stays valid */
    bool keeps_length;
    bool is_last; /* nothing follows `body`, or the head, but `trailers` */
    struct http_head *head;
    struct bytes body;          /* the current piece */
    struct http_head *trailers; /* only fields; whole once is_last */
    struct proxy_call *call;    /* that of extension_call; in `resume` with its answer */
    /* for extension.c */
    struct park park; /* for rules */
    struct timer timer;
    struct bytes queue; /* input that has arrived after `body` */
    bool queue_is_last, has_started, is_buffering, is_peeking, is_waiting, is_ready, is_parked;
};

struct extension_run {
    struct extension_run *next, *previous; /* in the order of requests */
    const struct extension *extension;
    const struct extension_engine *engine; /* NULL: there is none, and all fails */
    struct extension_flow *flow;
    struct filter_run *filter;
    struct filter_answer reply; /* EXTENSION_REPLY */
    struct extension_stage request, response;
    size_t body_bytes_max; /* settable: the limit of a buffered body */
    /* is_awaited: the filter must be woken when the request head is forwarded */
    bool has_reply, is_awaited;
    bool is_over;                       /* settable: the engine is no longer called */
    _Alignas(max_align_t) char state[]; /* state_bytes, all zero at first */
};

struct extension_engine {
    const char *name;
    size_t state_bytes;
    /* called for the request, then for the response */
    enum extension_verdict (*head)(struct extension_stage *s);
    /* the next piece, maybe an empty one if it is the last */
    enum extension_verdict (*body)(struct extension_stage *s);
    /* the verdict applies to the head or piece that waited */
    enum extension_verdict (*resume)(struct extension_stage *s);
    void (*end)(struct extension_run *r); /* NULL: keeps nothing that must be freed */
};

/* ---- for engines ---- */

/* A worker's SLOT_EXTENSIONS. */
struct worker_extensions {
    struct map scripts, links;      /* by digest: struct lua_script *, struct wasm_link * */
    struct wasm_store *store;       /* of all workers; NULL: WebAssembly cannot run */
    struct custom_metrics *metrics; /* of all workers */
};

static inline struct worker_extensions *worker_extensions(const struct worker *w)
{
    return w->slots[SLOT_EXTENSIONS];
}

/* The `answer_max` of calls. The extra byte shows that a response was cut. */
#define EXTENSION_CALL_BYTES (LIMIT_EXTENSION_BODY_BYTES + 1)

static inline bool extension_call_is_too_long(const struct proxy_call *c)
{
    return c->answer.n > LIMIT_EXTENSION_BODY_BYTES;
}

/* Start an HTTP call. The owner is filled in, and the snapshot if it is NULL. Returns false if the
 * call cannot start. */
bool extension_call(struct extension_stage *s, const struct call_options *o);
/* Start a call whose response is discarded. */
bool extension_send(struct extension_stage *s, const struct call_options *o);
/* Close the client's connection once its requests are over. */
void extension_drain_client(struct extension_run *r);
/* Raise a problem for a call to a cluster that does not exist. `name` is the code's. */
void extension_report_cluster(const struct extension *e, struct str name);
/* The beginning of a text that is fit for a terminal. Code may have taken it from a client. */
struct str extension_printable(struct str s);
/* Request the rules of a service. `resume` is called at the next snapshot, or at `until_ms`. */
void extension_await_rules(struct extension_stage *s, struct str service, int64_t until_ms);
/* `resume` is called when the running task has passed on what it has, such as the body. */
void extension_yield(struct extension_stage *s);
void extension_ready(struct extension_stage *s); /* of a stage that waits; on the worker's thread */
static inline struct stream_info *extension_info(const struct extension_run *r)
{
    return r->filter->chain->info;
}
static inline struct worker *extension_worker(const struct extension_run *r)
{
    return r->filter->chain->worker;
}

/* ---- for the exchange and the filter ---- */

extern const struct filter extension_filter;

/* `s`: the client's stream, taken over, until the one that is returned is released. */
struct stream *extension_flow_new(struct stream *s, struct filter_chain *chain);
/* Buffer the request body in chain->body, as the extensions that have begun leave it. Returns true
 * when it is complete or has `max` bytes. */
bool extension_flow_hold(struct filter_chain *chain, size_t max);
/* Let the body flow, after all filters have accepted the request. */
void extension_flow_open(struct filter_chain *chain);

struct extension_run *extension_begin(struct filter_run *r, const struct extension *e,
                                      const struct extension_engine *engine);
/* For a request that an earlier filter has answered. */
struct extension_run *extension_begin_at_response(struct filter_run *r, const struct extension *e,
                                                  const struct extension_engine *engine);
/* The verdict on the request head: FILTER_CONTINUE, FILTER_PAUSE or FILTER_REPLY. */
enum filter_verdict extension_head_verdict(struct extension_run *r, struct filter_answer *answer);
void extension_end(struct extension_run *r);
