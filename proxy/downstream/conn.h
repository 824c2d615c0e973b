/* One downstream connection, from accept to close.
 *
 * Flow:      listener.c opens it (or upstream.c, for a pair in memory between two services of this
 *            host); its state table finds the original destination and the listener, sniffs, shakes
 *            hands, and then hosts an HTTP codec (exchange.c makes one exchange per request) or a
 *            tunnel.
 * Ownership: itself, until closed: then loop_reap frees it. Owns its codec, tunnel and exchanges.
 * Snapshots: keeps the one it started with; each exchange takes the current one.
 * Limits:    LIMIT_PENDING_MS, LIMIT_SNIFF_MS, LIMIT_HANDSHAKE_MS, the codec's and the tunnel's
 *            idle times.
 */
#pragma once

#include "proxy/http/client.h"
#include "proxy/wire/http1.h"
#include "proxy/wire/http2.h"
#include "proxy/worker/alpn.h"

struct conn_mux;
struct conn_silence;
struct tunnel;
struct relay;

enum conn_state {
    CONN_ACCEPT,
    CONN_HEADER, /* of the PROXY protocol */
    CONN_QUEUE,  /* its service or client has too many connections, or memory is short */
    CONN_PARK,
    CONN_SNIFF,
    CONN_ALERT, /* its server name or its handshake was refused */
    CONN_HANDSHAKE,
    CONN_READY,  /* another agent keeps it for a later call */
    CONN_LABELS, /* reading the client's labels */
    CONN_EXTEND, /* modules of type NETWORK decide whether it goes on */
    CONN_HTTP,
    CONN_TUNNEL,
    CONN_MUX,   /* it carries streams, each of which is a connection */
    CONN_FLUSH, /* its last bytes pass these modules */
    CONN_CLOSED,
    CONN_STATES
};

struct conn {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node link; /* in worker->conns */
    struct park park;
    struct client client;
    enum conn_state state;
    enum outcome outcome; /* the first wins */
    struct snap *snap;    /* of the client's listener */
    struct addr peer;     /* of the socket; a pair has none */
    struct io *io;        /* NULL while a codec or a tunnel has it: idle connections are many */
    struct bytes first;   /* read while sniffing */
    enum app_protocol pair_protocol; /* APP_SNIFF: the caller dialled an address */
    bool is_pair;                    /* from this very worker's upstream */
    bool is_stream;                  /* of a multiplexed connection */
    uint8_t alpn;                    /* enum alpn_protocol: what TLS agreed on */
    bool timed_out, woken, child_done, first_eof;
    bool may_be_silent;      /* protocol detection may end early if no byte arrives */
    bool is_wait_brief;      /* it ends early unless the first bytes turn out to be TLS */
    bool is_guess;           /* the protocol was chosen before the client sent anything */
    bool is_outdated;        /* it takes no further request: see conn_admit.c */
    bool may_name_service;   /* see conn_may_name_service */
    bool was_refused_silent; /* by policy; the client gets LIMIT_SNIFF_MS more to send */
    bool speaks_http2;       /* its preface has come */
    bool leaves_http;        /* it is a tunnel for one request: conn_unusual.c */
    bool was_waited_for;     /* the caller's agent has already waited for its first bytes */
    bool relays_http;        /* what follows CONN_EXTEND */
    bool aborted;
    bool has_header;  /* the PROXY header has been read */
    bool is_admitted; /* counted in the limit per source address */
    bool has_queued;
    bool is_plaintext;     /* counted as a plaintext caller */
    uint16_t drained_port; /* the draining port at which it is counted; 0: none */
    unsigned gate_changes; /* gate.changes when the firewall last judged it */
    bool has_moved;        /* another worker has its socket */
    /* where it goes after this request, and where it has come from (conn_move.c); NULL: nowhere */
    struct worker *moves_to, *home;
    struct http1 http1;
    struct http2 *http2; /* one of the two is the client's codec */
    struct tunnel *tunnel;
    struct conn_mux *mux;
    struct relay *relay;          /* has the client's io; NULL: no extension reads it */
    struct conn_silence *silence; /* NULL unless the other host may be silent */
    int64_t probe_ms;             /* the other host is not probed before this time */
    struct progress progress;
    uint64_t share_keys[2]; /* where it counts (shares.c); 0: nowhere */
    int64_t started_ms, started_wall_ms;
    int64_t ends_ms;     /* unless the rules admit it again; 0: they do */
    int64_t reroutes_ms; /* when it ends, so that calls by address are routed; 0: never */
};

/* Takes the descriptor; worker->load was raised for it. NULL: the worker stops. */
struct conn *conn_open(struct worker *w, int fd, enum socket_kind socket,
                       const struct addr *socket_at);
/* Let the first worker serve an outbound connection that would go to `home`, if it is likely to be
 * brief (proxy/worker/packing.h). True: it has taken the descriptor. */
bool conn_open_guest(struct worker *w, struct worker *home, int fd, const struct addr *socket_at);
/* Make the other end of `io` an inbound connection from `from` (family 0: this host) to the local
 * address `to`. `identity` is the caller's, or empty as for plaintext; `xfcc` describes its
 * certificate, and `labels` are its labels. `container` is as in struct connection_info. A
 * loopback address in `from` stands for this host's gateway. */
void conn_open_pair(struct worker *w, struct io *io, struct task *task, unsigned note_shift,
                    const struct addr *from, const struct addr *to, const struct addr *container,
                    struct str identity, struct str xfcc, struct str labels,
                    enum app_protocol protocol);
/* Open an inbound connection from `from` to the local address `to`, with protocol detection.
 * Returns the non-blocking descriptor of the client's end, or -1 with *error. */
int conn_open_inside(struct worker *w, const struct addr *from, const struct addr *to, int *error);
/* Record whether the client uses mutual TLS (proxy/worker/plaintext.h). */
void conn_note_caller(struct conn *c);
/* The key of the connection's service in proxy/worker/protocol_hints.h. */
struct addr conn_service(const struct conn *c);
/* Close a batch of the oldest idle connections to make room. Returns their number. */
unsigned conn_evict(struct worker *w);

/* Worker events. */
void conns_apply(struct worker *w);  /* admits them again, within a second */
void conns_revoke(struct worker *w); /* closes connections with ejected hosts */
void conns_review(struct worker *w); /* retires multiplexed connections of an old certificate */
/* Verify peers again where that is due, and go on with a review that was interrupted. */
void conns_review_trust(struct worker *w);
void conns_resume_review(struct worker *w);
void conns_check_silence(struct worker *w); /* passes the silence of other hosts on */
void conns_drain(struct worker *w);
/* Ask callers to move more streams off shared connections. Returns true while any is to move. */
bool conns_move_streams(struct worker *w);
/* Drain the connections to one local port. */
void conns_drain_port(struct worker *w, uint16_t port, bool at_once);
void conns_review_refusals(struct worker *w); /* ends kept connections: proxy/worker/refusals.h */
void conns_end_named(struct worker *w, uint64_t key, bool ends_http);
/* The steps of a hold (proxy/upstream/hold.h) that concern connections. */
void conns_begin_hold(struct worker *w, uint16_t port);
void conns_review_hold(struct worker *w, uint16_t port, bool is_firm);
/* Return the set of enum activity that the connections have now. */
unsigned conns_activity(struct worker *w);
void conns_abort_all(struct worker *w);
