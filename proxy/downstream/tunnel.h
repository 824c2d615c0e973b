/* Relays a TCP connection.
 *
 * Flow:      conn.c starts it with the downstream io; the listener's filters may refuse it; it
 *            chooses a cluster and an endpoint, connects (at most 3 endpoints) and relays until
 *            both directions have ended.
 * Ownership: the connection's; it notes `done_note` to the connection's task when it is over, and
 *            tunnel_close frees it.
 * Pressure:  a side is not read while the other has no room (io_room).
 * Ends:      an end of data is passed on as such (half-close), per direction, and a failure as a
 *            reset behind the data that preceded it. The tunnel lasts until other hosts have
 *            acknowledged its data.
 * Guesses:   a client that was silent may be waiting for the server's greeting, or be late. If its
 *            bytes come first, conn.c gets the connection back to see what they are, and the server
 *            has had a connection without a byte. It gets it back as well, once, where policy
 *            refuses the silent client, here or at the agent of the service.
 * Requests:  a tunnel for an unusual request also gives the connection back, if another request
 *            follows (proxy/wire/http1_relay.h).
 * Limits:    connect deadlines of the cluster; idle time of the cluster, else of the listener.
 */
#pragma once

#include "proxy/auth/cert_header.h"
#include "proxy/auth/tunnel_screen.h"
#include "proxy/downstream/conn.h"
#include "proxy/http/filter.h"
#include "proxy/upstream/health/dial_watch.h"

enum tunnel_state {
    TUNNEL_FILTER,
    TUNNEL_CHOOSE,
    TUNNEL_NAME,
    TUNNEL_CONNECT,
    TUNNEL_RELAY,
    TUNNEL_FLUSH, /* one side has failed; what it sent before still goes to the other */
    TUNNEL_OVER,
    TUNNEL_STATES
};

/* Allocated separately, because few tunnels are connecting at a time. */
struct tunnel_connecting {
    struct upstream_wait wait;
    struct balance_tried tried;
    struct dial_watch watch;
    struct tunnel *tunnel;
    uint8_t refusals; /* by endpoints that are withdrawn */
    bool keeps_hello; /* `first` is a whole ClientHello that a gateway passes on */
    bool is_moving;   /* the dial is late, and another endpoint is to be tried */
};

struct http1_relay;

struct tunnel {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node link; /* in worker->tunnels */
    struct park park;      /* for the addresses of the host that the client names */
    struct conn *conn;
    struct worker *worker;
    enum tunnel_state state;
    struct stream_info info;
    struct filter_chain filters;
    struct tunnel_screen screen;
    struct cert_header_search cert_header;
    struct trust trust; /* in the endpoint */
    struct arena arena; /* the filters' */
    unsigned done_note;
    struct io down, up;
    struct bytes first; /* read while sniffing */
    struct http1_relay
        *request; /* the unusual one that it carries; NULL: none, or HTTP has ended */
    bool up_ended, down_ended, down_eof, timed_out;
    bool up_empty, down_empty; /* nothing to read until the next event */
    bool is_woken;             /* the addresses that it waited for may be there */
    bool has_spoken;           /* the side that spoke first has been recorded */
    bool is_plain;             /* fell back to plaintext after a failed handshake */
    bool is_guess;             /* the client has sent nothing yet, so its protocol is a guess */
    bool is_returned;          /* over, and conn.c takes the client back with tunnel_give_back */
    struct tunnel_connecting *connecting; /* NULL when connected */
    struct cluster_view *view;            /* where its connection counts; NULL: it has none yet */
    struct picked to, served_by;          /* the present try, and the one before */
    struct adaptive_call observed;        /* until the endpoint's first byte */
    uint64_t reported_received, reported_sent;
    struct series_set series;
    int64_t reported_ms;             /* the last time that its bytes were counted */
    bool is_counted;                 /* by `series`, from when it is connected, or ends */
    int64_t idle_ms_max, age_ms_max; /* 0: no limit */
    bool is_lost;                    /* the endpoint's host does not answer any more */
    bool is_role_in_doubt;           /* see role_loss.h */
    bool seeks_successor;            /* the role is vacant or may move: withdrawn.h */
    int64_t asked_ms;                /* last time the client sent a byte, or began_ms */
    bool has_answered;               /* protocol_hints knows that the endpoint has sent a byte */
    int64_t moved_ms, began_ms;      /* last time a byte moved; when both sides were connected */
    int64_t kind_due_ms;             /* when it is next recorded for dry runs */
    int64_t checked_ms;              /* the last look for silence */
    int64_t recovered_ms;            /* TUNNEL_FLUSH: when TCP will have resumed after an outage */
    size_t unconfirmed;              /* bytes, at the last look */
    uint64_t sent_before_input;      /* bytes that the client had been sent before its last ones */
    bool is_reset;                   /* pass a reset on, although the outcome is no failure */
    bool is_up_broken;               /* TUNNEL_FLUSH: which side has failed */
};

/* Takes over the io and the bytes read so far. */
struct tunnel *tunnel_open(struct conn *c, struct io *io, struct bytes *first, bool first_eof,
                           unsigned done_note);
void tunnel_close(struct tunnel *t); /* reports, closes both sides, frees later */
/* Return the client's io and first bytes to the connection, after `is_returned`. */
void tunnel_give_back(struct tunnel *t, struct io *io, struct task *task, unsigned note_shift,
                      struct bytes *first);
/* End it if the rules of its present listener, which may be NULL, refuse it. */
void tunnel_readmit(struct tunnel *t, const struct listener *l);
bool tunnel_is_busy(struct tunnel *t);         /* see proxy/worker/activity.h */
void tunnels_apply(struct worker *w);          /* applies new limits */
void tunnels_review_roles(struct worker *w);   /* after a change of endpoints */
void tunnels_report_waiting(struct worker *w); /* within a scan of the recorder */
void tunnels_report(struct worker *w); /* the bytes of all since the last report, to the metrics */
