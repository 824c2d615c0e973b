/* One request and its response.
 *
 * Flow:      conn_http.c opens it when a request head is complete. It asks who calls, routes in the current snapshot,
 *            asks the other filters (filter.h), tries endpoints (attempt.c), streams both bodies with back-pressure, and ends with one
 *            outcome, one access line and one count.
 * Ownership: belongs to its connection; frees itself through loop_reap. One arena for heads, the
 *            first 2 KiB inside. Replay: what was sent of the request body is kept by reference up
 *            to LIMIT_REPLAY_BYTES, so that a try can be repeated.
 * Limits:    LIMIT_PENDING_MS for rules that are not there yet; the route's timeout, per-try
 *            timeout and retry policy.
 */
#pragma once

#include "mesh/base/limits.h"
#include "proxy/http/attempt.h"
#include "proxy/http/client.h"
#include "proxy/http/filter.h"
#include "proxy/http/grpc.h"
#include "proxy/http/retry.h"
#include "proxy/wire/websocket.h"

struct admit_verdict;

enum exchange_state {
    EXCHANGE_BEGIN,
    EXCHANGE_AUTHENTICATE, /* filters that say who calls */
    EXCHANGE_ROUTE,
    EXCHANGE_PARK,
    EXCHANGE_FILTER,
    EXCHANGE_CONNECT,
    EXCHANGE_AWAIT, /* sending, no response head yet */
    EXCHANGE_BACKOFF,
    EXCHANGE_RELAY, /* the response streams back */
    EXCHANGE_FINISH, /* our own answer passes the extensions */
    EXCHANGE_OVER,
    EXCHANGE_STATES
};

/* Notes to the exchange's task; streams use the lower ones. */
enum {
    EXCHANGE_DOWN_SHIFT = 0,
    EXCHANGE_UP_SHIFT = STREAM_NOTE_BITS,
    EXCHANGE_NOTE_TIMER = 1 << (2 * STREAM_NOTE_BITS),
    EXCHANGE_NOTE_WAIT = 2 << (2 * STREAM_NOTE_BITS),
    EXCHANGE_NOTE_TRY_TIMER = 4 << (2 * STREAM_NOTE_BITS),
    EXCHANGE_NOTE_UPSTREAM = 8 << (2 * STREAM_NOTE_BITS),
    EXCHANGE_NOTE_PARK = 16 << (2 * STREAM_NOTE_BITS),
    EXCHANGE_NOTE_GO = 32 << (2 * STREAM_NOTE_BITS),
    EXCHANGE_NOTE_REPORT = 64 << (2 * STREAM_NOTE_BITS),
    EXCHANGE_NOTE_FILTER = 128 << (2 * STREAM_NOTE_BITS),
};

struct exchange {
    struct task task;
    struct timer timer; /* timeout_ms */
    struct timer wait;  /* parked, or backing off */
    struct reap reap;
    struct list_node link; /* in client->exchanges */
    struct list_node unanswered; /* in worker->unanswered */
    struct park park;
    struct client *client;
    struct worker *worker;
    enum exchange_state state;
    struct stream_info info;
    struct stream *down;
    struct snap *snap;
    const struct route *route; /* within snap, as what follows */
    const struct retry_policy *retry;      /* the route's, or one of the request's own in its arena */
    const struct weighted_cluster *target; /* of the route; NULL: it has none */
    struct filter_chain filters;
    struct list_node mirrors; /* that are still fed */
    struct trace *trace; /* NULL: nobody is told of a span */
    struct attempt *attempt; /* the one under way: own_attempt; NULL: there is none */
    struct attempt own_attempt;
    struct balance_tried tried;
    struct picked served_by; /* the last try that has ended */
    uint64_t hash;         /* of the caller's key, if it has one */
    struct str new_key;    /* the key that we made for it: told with the answer; or empty */
    struct str retry_names; /* of headers of an answer that ask for another try; in the arena */
    struct str received_path; /* before it was normalized (received_path.h); empty: that changed nothing */
    unsigned retries;
    struct retry_hold retry_hold;
    bool timed_out, waited, woken, armed, free_retry_used, want_fresh, hash_asked, has_hash, responded, replay_off,
        rest_awaited, cut_seen, received, continued, tells_deadline;
    uint8_t refusals;         /* by endpoints that are withdrawn; they are no tries */
    bool is_refused;          /* by this agent, for that reason; the caller's agent records the call */
    bool is_sent_once;        /* the route has retries off, here or at the caller */
    bool is_body_replaced;    /* an error page was sent instead of the endpoint's body */
    bool leaves_session;      /* an endpoint could not be reached, so that of the session is not insisted on */
    uint32_t reset_code;      /* with which the endpoint has reset the last try */
    uint64_t rest_bytes;      /* of the request body when we last looked, after an early answer */
    struct http_head request, response; /* as sent on; in the arena */
    struct bytes replay;      /* of the request body: what was sent already */
    int64_t timeout_ms;       /* the route's or, of a gRPC call, its deadline; 0: none */
    struct grpc_frames up_messages, down_messages; /* of a gRPC call: the caller's, the endpoint's */
    uint64_t up_reported, down_reported;           /* how many of them are in the metrics */
    struct timer report;                           /* of the messages of a long call */
    struct websocket_frames frames; /* of the response, if `is_websocket` */
    bool is_websocket;  /* with an application of this host */
    int64_t closing_ms; /* when a deploy began to close the stream; 0: it has not */
    int64_t ends_ms;    /* unless it has a route again; 0: it has one */
    int64_t relayed_ms; /* when a part of the response last went to the client */
    int64_t kind_due_ms; /* when it is next recorded for dry runs */
    struct progress progress;
    struct arena arena;
    _Alignas(max_align_t) char first[LIMIT_HEAD_ARENA];
};

void exchange_open(struct client *c, struct stream *s);
/* How the request is sent on to a cluster. */
enum upstream_protocol exchange_protocol(const struct exchange *x, const struct cluster *c);
/* End the request if its connection's verdict (admit.h) leads to rules that refuse it, or has long had no route for it. Returns when
 * to call again, or 0. */
int64_t exchange_readmit(struct exchange *x, const struct admit_verdict *v);
/* Its connection goes away: end at once. */
void exchange_abort(struct exchange *x, enum outcome why);
bool exchange_is_endless(const struct exchange *x); /* a WebSocket, another tunnel, or the event stream of a GET */
bool exchange_can_repeat_read(const struct exchange *x);
/* Close an endless response, or take a read back, before a deploy. Repeat the call while it returns true. */
bool exchange_leave_application(struct exchange *x);
/* Note those that wait for an answer for long, for people who ask why (recorder.h). */
void exchanges_report(struct worker *w);
/* Show WebSockets and streams to dry runs while they are open. */
void exchanges_record_open(struct client *c);
void exchanges_check_silence(struct worker *w);
