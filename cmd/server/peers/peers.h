/* Calls between the servers of a mesh: to the writer, to one server, or to all.
 *
 * Flow:      a part registers a route by name, on every server. A call carries bytes, by convention
 *            JSON, to that route on its target, and bytes or an error come back. A call to this
 *            server goes through no socket, so a mesh with one server runs the same code.
 *            Calls to one server reach their routes in the order in which they were made.
 * Ownership: a route is embedded in its part, which removes it before it goes away. Bodies are
 *            copied. `done` is called exactly once, later, from the loop, unless peers_cancel came
 *            first; the handle is gone then.
 * Errors:    the error of peer_refuse; ERR_IO if the route did not run; ERR_UNKNOWN if the call was
 *            sent and no answer came, so that the route may have run. A call that may have run is
 *            never sent again.
 * Threads:   the server's loop.
 * Limits:    PEERS_MAX, PEERS_BODY_BYTES.
 */
#pragma once

#include "cmd/server/state/state.h"

/* Limit (Servers): Servers of a mesh. Only one of them writes, so more servers add no capacity for
 * changes.
 * If exceeded: `weft server join` is refused. */
#define PEERS_MAX        64u
#define PEERS_BODY_BYTES (96u << 20) /* of a call or an answer */
/* Limit (Servers): Wait for the other servers, as in `weft status`.
 * If exceeded: They are named as silent, and their hosts are unknown. */
#define PEERS_ASK_MS 2000 /* default for peers_call and peers_ask_all */
/* Limit (Servers): Wait of a change for a writer. If exceeded: 503, and nothing is changed. */
#define PEERS_WRITER_MS 10000
#define PEERS_WRITE_MS  60000 /* default for peers_call_writer */

#define PEERS_ID_FIELD    "weft-server-id" /* of the response to /healthz, on etcd */
#define PEERS_EPOCH_FIELD "weft-epoch"     /* of a request of another server */
#define PEERS_MOVED_FIELD "weft-moved"     /* of the response to such a request (hold.h) */

struct peer_call;
struct problems;
struct serve_request;

struct peers *peers_new(struct server_state *s);
/* Before the parts go away: routes hear that their requests are gone, and get no new ones. */
void peers_stop_answering(struct peers *p);
void peers_free(struct peers *p); /* NULL is fine; open calls are cancelled */
/* Use the server's present certificate for the links, which are made anew once they are idle. */
int peers_certify(struct peers *p, struct err *err) MUST_USE;

/* ---- the servers ---- */

/* What a server says of itself, twice a second. */
struct peer_status {
    size_t sessions;
    size_t links;   /* other live servers that it can call, and that can call it */
    size_t callers; /* other live servers whose calls reach it */
    char oldest_agent[32], oldest_agent_host[64]; /* a version among its sessions; may be empty */
    int64_t seq;                                  /* of its copy; not set for this server */
    bool is_stale;                                /* its copy of the store is */
    bool is_cut_off;                              /* from etcd, or for long from the writer */
    bool is_well;     /* it is current, reaches the writer, and accepts agents */
    bool is_starting; /* it does not know yet whether it is behind its hosts */
};

struct peer_server {
    struct str id;   /* as the store names it */
    struct str name; /* of its machine, for messages */
    struct str version;
    struct str advertise; /* HOST:PORT[,...] for agents and operators */
    struct str link;      /* HOST:PORT for other servers */
    int64_t enlisted_ms;  /* when it became a server of the mesh; 0 until it has its row */
    int64_t moved_ms;     /* PEERS_MOVED_FIELD, as its addresses for agents answer now; or 0 */
    bool is_self, is_writer;
    bool is_live;              /* it has a lease in etcd */
    bool is_alone;             /* it has said through etcd that it has no link to any server */
    bool is_resting;           /* it does not stand for election */
    bool is_reachable;         /* this server has a connection to it */
    bool is_silent;            /* but beats do not pass in both directions */
    bool runs_alone;           /* it has no lease, and answers as a server without etcd */
    bool was_probed;           /* an address for agents was tried since its link last changed */
    const char *failure;       /* why it has none; NULL before the first attempt has ended */
    enum err_cause cause;      /* of that failure */
    struct peer_status status; /* valid while it is reachable */
};

/* All servers of the mesh, this one first. They are valid until the end of the turn. */
size_t peers_count(const struct peers *p);
const struct peer_server *peers_at(const struct peers *p, size_t index);
const struct peer_server *peers_find(const struct peers *p, struct str id);
/* Up to `max` addresses for agents: the first one of each server, then the second, and so on. The
 * order of the servers follows from a hash of `host_id` and is the same on all of them; without a
 * host, this server is the first. Returns how many addresses there are. */
size_t peers_addresses(const struct peers *p, struct str host_id, struct str *out, size_t max);
bool peers_reach_writer(const struct peers *p); /* this server is the writer, or is linked to it */
bool peers_is_removed(const struct peers *p);   /* by weft server remove */
/* Fail with ERR_MISSING if the mesh was recovered or restored without this server. */
int peers_check_superseded(const struct peers *p, struct err *err) MUST_USE;
/* Add a field to the response if the caller is such a server. */
void peers_tell_superseded(const struct server_state *s, struct serve_request *r);
/* Another live server has this one's id. The others do not link to this one then. */
bool peers_is_twin(const struct peers *p);
void peers_set_status(struct peers *p, const struct peer_status *status);
/* Add the servers that do not reach this one, or whose addresses for agents do not lead to them. */
void peers_problems(const struct peers *p, struct problems *out);

/* ---- answering ---- */

struct peer_request {
    struct str from; /* the id of the calling server */
    struct str body;
    void *owner; /* of the route */
    void *user;  /* free for the route */
    /* Set by a route that answers later: nobody waits any more, and the request is freed. */
    void (*on_gone)(struct peer_request *r);
};

struct peer_route {
    const char *name;
    /* Answer at once or later, exactly once, by peer_answer or peer_refuse. */
    void (*run)(struct peer_request *r);
    void *owner;
    bool needs_writer;     /* it runs only while this server is the writer */
    struct list_node link; /* private */
};

void peers_add_route(struct peers *p, struct peer_route *route);
void peers_remove_route(struct peer_route *route);

/* Both free the request. */
void peer_answer(struct peer_request *r, struct str body);
void peer_refuse(struct peer_request *r, const struct err *err);

/* ---- calling ---- */

struct peer_question {
    const char *route;
    struct str body;
    int64_t timeout_ms; /* for all of the call; 0: the default */
    bool follows;    /* `done` waits until this server's copy of the store has the answer's seq */
    bool skips_self; /* peers_ask_all asks only the others */
};

/* Valid during `done`. */
struct peer_answer {
    struct str server, name; /* its id and its name; empty if no writer was found */
    bool is_self;
    const struct err *err; /* NULL: it answered */
    struct str body;
    int64_t seq; /* of its store when it answered */
};

typedef void peer_done_fn(void *arg, const struct peer_answer *answer);
typedef void peers_done_fn(void *arg, const struct peer_answer *answers, size_t count);

/* The call is repeated at the next writer if it was never sent, or met a server that is no longer
 * the writer. `done` may be NULL here and in peers_call; no handle is returned then. */
struct peer_call *peers_call_writer(struct peers *p, const struct peer_question *q,
                                    peer_done_fn *done, void *arg);
struct peer_call *peers_call(struct peers *p, struct str server, const struct peer_question *q,
                             peer_done_fn *done, void *arg);
/* Ends when a writer is reached, or after PEERS_WRITER_MS. The answer means nothing. */
struct peer_call *peers_await_writer(struct peers *p, peer_done_fn *done, void *arg);
/* One answer for each server of peers_at, live or not. A silent server has an error that names it.
 */
struct peer_call *peers_ask_all(struct peers *p, const struct peer_question *q, peers_done_fn *done,
                                void *arg);
void peers_cancel(struct peer_call *call); /* NULL is fine; the route may still run */
