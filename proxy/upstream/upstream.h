/* Connections to endpoints: dial, handshake, pool.
 *
 * Flow:      attempt.c and tunnel.c describe a target and wait: upstream_get gives an idle pooled
 *            connection at once, or starts one and notes when it is ready or has failed. Where the
 *            cluster's limits leave no room, an HTTP request waits for a connection and anything
 *            else fails (OUTCOME_OVERFLOW). HTTP connections go back to their pool by themselves
 *            when the request and the response are complete; a bare (plain TCP) connection hands
 *            its io to the caller.
 * Ownership: the worker's; closed ones free themselves through loop_reap. A waiter is embedded in
 *            its owner, who cancels it before it goes away.
 * Keys:      a pool is (cluster, own identity and generation, expected peers, endpoint, SNI,
 *            protocol, TLS or not), which is also the name of the TLS resumption slot. A client
 *            with a login has pools of its own, whose connections stay open as long as it does.
 * Limits:    the cluster's connect timeout covers TCP and TLS; LIMIT_POOL_IDLE idle connections per
 *            pool.
 */
#pragma once

#include "proxy/telemetry/outcome.h"
#include "proxy/upstream/cluster.h"
#include "proxy/wire/http1.h"
#include "proxy/wire/http2.h"
#include "proxy/wire/path.h"
#include "proxy/worker/trust.h"
#include "proxy/worker/worker.h"

enum upstream_state {
    UPSTREAM_CONNECT,
    UPSTREAM_HELLO, /* waiting for the answer to a ClientHello that is passed on */
    UPSTREAM_HANDSHAKE,
    UPSTREAM_LABELS,  /* reading the labels of the other agent */
    UPSTREAM_STREAM,  /* waiting for the other agent to accept a stream */
    UPSTREAM_CONFIRM, /* waiting for it to confirm a connection that was kept ready */
    UPSTREAM_ASK,     /* waiting for a forward proxy to open a tunnel */
    UPSTREAM_READY,
    UPSTREAM_CARRY, /* relaying through a forward proxy by POST */
    UPSTREAM_CLOSED,
    UPSTREAM_STATES
};

struct upstream_target {
    const struct cluster *cluster;
    const struct endpoint *endpoint; /* NULL: only an address */
    struct addr addr;
    struct str identity;             /* selects the client certificate */
    struct addr source, destination; /* of the client's connection */
    struct addr container;           /* as in connection_info */
    uint64_t client_id;              /* not 0: no other client may use its connections */
    bool has_bound_source;           /* the client has chosen the address of `source` */
    bool is_from_host;               /* as in connection_info */
    bool is_from_gateway;            /* a request whose headers name the client */
    /* set by upstream.c: the source address that the other end sees; family 0: any. Its port is
     * CALLERS_RESERVED_MAX for a caller with a reserved port, and otherwise 0 */
    struct addr shown;
    struct str authority; /* of the request, used for SNI; may be empty */
    /* not empty: `addr` is a forward proxy, and TLS begins once it has accepted this request */
    struct str tunnel_request;
    /* not NULL: a client's whole ClientHello, which outlives the wait. It is sent at once, and the
     * connection is ready only when the endpoint answers. Until then another one can be tried. */
    const struct bytes *hello;
    enum upstream_protocol protocol;
    bool may_be_tcp;      /* HTTP/1 is offered to the mesh as UPSTREAM_EITHER */
    bool continues_login; /* the client's idle connection is taken despite a withdrawal or a hold */
    bool fresh;           /* not from the pool */
    bool cannot_repeat;   /* the request would fail if a pooled connection turned out to be lost */
};

struct agent_dial;
struct pool;
struct upstream;

struct upstream_wait {
    struct task *task;
    unsigned note;
    struct worker *worker;
    struct upstream_target target;
    struct upstream *up; /* when done: NULL if it failed */
    bool pending, done, reused;
    bool is_delayed; /* by withdrawn_delay() */
    bool is_asking;  /* upstream_ask has not returned */
    /* the endpoint took the connection for plaintext and sent a greeting */
    bool was_greeted;
    /* upstream_queue.c's */
    bool is_queued, is_counted, is_dialling;
    int64_t deferred_until_ms; /* the deadline in view->deferred; 0: it is not there */
    int64_t held_until_ms;     /* the deadline of its hold (hold.h); 0: it is not held */
    struct list_node link;     /* in view->queue, view->deferred or up->waits */
    struct pool *pool;
    struct cluster_view *view; /* NULL: it does not wait for room or for a new connection */
    enum outcome outcome;
    char failure[160]; /* a sentence, or empty */
};

/* The current limits of the cluster. */
struct connection_limits {
    int64_t idle_ms;                         /* in the pool */
    int64_t age_ms_max;                      /* 0: no limit */
    int64_t probe_every_ms, probe_within_ms; /* HTTP/2; 0: none */
    uint64_t connections_max;                /* of its cluster; 0: no limit */
    uint32_t requests_max, streams_max;      /* 0: no limit */
};

/* The wait for the answer on a kept connection, in UPSTREAM_STREAM or UPSTREAM_CONFIRM. */
struct kept_wait {
    struct timer overdue;
    struct agent_dial *second; /* dialled because the answer is overdue, or NULL */
    uint64_t heard_bytes;      /* of the kept connection, when the timer was set */
    uint8_t waits;             /* for the timer */
    bool is_due, has_second_failed;
};

/* Whose requests an HTTP/2 connection carries (upstream_apart.c). */
struct upstream_clients {
    struct addr last;
    bool are_several; /* since it last had no request */
    struct path_history path;
    int64_t sampled_ms;
};

struct upstream {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node link;      /* in worker->upstreams */
    struct list_node idle_link; /* in its pool's list */
    struct list_node view_link; /* in view->idle, at the same times */
    struct worker *worker;
    struct cluster_view *view; /* counts the connection; NULL after upstream_take */
    struct pool *pool;         /* NULL: bare */
    struct list_node waits;    /* the requests that wait for this connection */
    unsigned waiting;
    enum upstream_state state;
    enum upstream_protocol protocol;
    struct io io;
    struct codec *codec; /* of the two below; NULL before it is ready, or bare */
    struct http1 http1;
    struct http2 *http2;
    struct upstream_clients clients;
    bool timed_out, is_tls;
    bool may_be_refused; /* it calls a service by name at another agent: withdrawn.h */
    bool is_withdrawn;   /* its endpoint was withdrawn when it was picked */
    bool shows_service; /* if the connection is accepted, the withdrawn endpoint is serving again */
    bool passes_hello;
    bool offers_mux;
    bool is_unshared;     /* it could be a stream, but sharing is paused */
    bool is_first_stream; /* of its connection */
    bool needs_tls13;     /* the endpoint has refused TLS 1.2 */
    bool is_retry;        /* a stream of an earlier connection was not accepted */
    struct kept_wait kept;
    struct connection_limits limits;
    struct trust trust; /* from when it is ready */
    struct addr addr, local;
    int64_t began_ms, ready_ms;           /* when connecting began and ended */
    int64_t opened_ms;                    /* when the last request began */
    struct str peer_uri;                  /* owned */
    struct str floating_holder;           /* owned: last known at a floating address, or empty */
    const char *tls_version, *tls_cipher; /* NULL: no TLS */
    /* owned: the peer's certificate as in x-forwarded-client-cert; empty unless logged */
    struct str peer_cert;
    struct str labels;      /* owned: the caller's labels, sent to the other agent */
    bool asks_labels;       /* the other agent is asked for its labels */
    struct str peer_labels; /* owned: its labels, if asked for */
    struct str asks;        /* owned: the target to request from a forward proxy; empty: no proxy */
    bool asks_by_post;
    struct tls *tunnel_tls;    /* owned: begins when the forward proxy has opened the tunnel */
    struct post_tunnel *carry; /* upstream_post.c's, once it has asked; else NULL */
    struct bytes early;        /* what followed a forward proxy's response, or answered a hello */
};

/* The `authority` of a target whose Host need not name its server: the host of the cluster's
 * service, or `host` if that is a wildcard. */
struct str upstream_service_host(const struct cluster *c, struct str host);

void upstream_get(struct worker *w, struct upstream_wait *wait, struct task *task, unsigned note,
                  const struct upstream_target *target);
/* Like upstream_get, but returns true without waking the task if the wait is over at once, as with
 * a pooled connection. */
bool upstream_ask(struct worker *w, struct upstream_wait *wait, struct task *task, unsigned note,
                  const struct upstream_target *t);
void upstream_cancel(struct upstream_wait *wait); /* harmless when there is nothing to cancel */
/* Begin a request on the connection `up` of a finished wait. A result other than OUTCOME_NONE means
 * that the connection has been lost since, or that the cluster has too many active requests. Pass
 * `*counted` to upstream_request_end exactly once. */
enum outcome upstream_open(struct upstream_wait *wait, struct task *task, unsigned note_shift,
                           struct stream **stream, struct breaker **counted);
/* The connection that has carried `stream` takes no further request. `local` is its address.
 * Returns false if it has ended or is ending already. */
bool upstream_retire(struct worker *w, const struct cluster *c, const struct stream *stream,
                     const struct addr *local);
void upstream_forget_client(struct worker *w, uint64_t client_id); /* closes its connections */
void upstream_request_end(struct breaker **counted);               /* `*counted` may be NULL */
/* Take the bare connection `up` of a finished wait. Its io moves to `to`, and the bytes already
 * read from it to `early`. The connection counts against the limits until the returned view is
 * passed to upstream_gone. */
struct cluster_view *upstream_take(struct upstream_wait *wait, struct io *to, struct bytes *early,
                                   struct task *task, unsigned note_shift);
void upstream_gone(struct worker *w, struct cluster_view *v);

/* For a request whose connection may be lost (proxy/http/lost_flow.h). `p` is the pool that the
 * request waited on.
 */
int64_t pool_established_ms(const struct pool *p); /* of the newest connection; 0: none */
/* True if a connection may be opened now only to test connectivity. Such probes are
 * rate-limited. */
bool pool_take_probe(struct pool *p, int64_t now_ms);
/* Connections that were established by then take no further request. */
void pool_close_older(struct pool *p, int64_t ms);

/* The worker's view of `c`, with its endpoints and its counts for limits. */
struct cluster_view *worker_view(struct worker *w, const struct cluster *c);

/* ---- for the whole worker: proxy.c's table ---- */

void upstream_apply(struct worker *w);
/* Replace the endpoints of one cluster. */
void upstream_set_endpoints(struct worker *w, struct endpoint_set *set);
/* Close idle connections to endpoints that are gone, or under an identity that was renewed. */
void upstream_trim(struct worker *w);
/* Close connections to ejected hosts; their requests fail. */
void upstream_revoke(struct worker *w);
/* Verify endpoints again where that is due. The requests of one that is lost fail. */
void upstream_review_trust(struct worker *w);
/* Give free connections to queued requests. */
void upstream_serve(struct worker *w);
void upstream_report(struct worker *w);
void upstream_drain(struct worker *w); /* close the idle ones, except those of logins */
void upstream_close_all(struct worker *w);
void upstream_init(struct worker *w);
void upstream_done(struct worker *w);
