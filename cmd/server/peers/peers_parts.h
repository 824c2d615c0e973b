/* What the files of this folder share. docs/development/protocol.md introduces the link.
 *
 * Flow: peers.c keeps the list of servers, and enlist.c this server's row. Each server dials every
 *       other (outbound.c) and sends its calls there (call.c). inbound.c accepts the connections of
 *       the others, and request.c runs their calls. gather.c asks all. advertised.c tries the
 *       others' addresses for agents. superseded.c stops a server that a recovery has left out.
 *
 * The upgrade names both servers and the epoch in weft-from, weft-to and weft-epoch. A server that
 * has found its id in use adds its name and address in weft-twin, and is refused. The messages are
 * envelopes (envelope.h), each behind its length in four bytes:
 *
 *   call    `number`, `route`, `refusals`. A call to the writer counts the answers "not the writer"
 *           that its sender has seen, and is refused too if there were more.
 *   cancel  `number`: nobody waits for the answer any more.
 *   answer  `number`, `error`, `code`, `detail`, and `seq`, the sender's last transaction.
 *   beat    `sessions`, `seq`, `stale`, `cutOff`, `well`; `callers`, the live servers whose calls
 *           reach the sender; `links`, those of them that it can call too; and `oldestAgent`, the
 *           version of `oldestAgentHost`. Its body fills a packet, so that a link that loses large
 *           packets is silent. `deaf` tells the other end of that silence. `gatewayApi` is
 *           always true.
 *   renew   The sender has a new certificate. The other server dials again once no call is open.
 */
#pragma once

#include "cmd/server/peers/channel.h"
#include "cmd/server/peers/peers.h"
#include "mesh/base/map.h"
#include "store/records/server_rows.h"
#include "store/store.h"

#define PEERS_PROTOCOL "weft-peers/1"
#define PEERS_PATH     "/v1/peers/link"

/* Both ends of a connection send a beat at each tick. Silence is counted in ticks instead of time,
 * so that a pause of this server is not held against the others. */
#define PEERS_TICK_MS  500
#define TICKS_DOUBT    3u  /* calls are held back, since their fate would be unknown */
#define TICKS_NO_LEASE 6u  /* the connection to a server that lost its lease or role is given up */
#define TICKS_UNHEARD  10u /* a live server that has no link to this one is reported */
#define TICKS_DEAD     30u /* any connection is given up */

/* What a call and a question to all servers have in common. */
struct peer_call {
    void (*cancel)(struct peer_call *call);
    struct list_node link;
};

/* One try of each address that a server advertises. */
struct advertised_round {
    size_t tried;
    int64_t moved_ms;               /* the latest that an address has named */
    bool has_led_there, has_failed; /* an address that leads to another server is neither */
    struct err why;                 /* an address that did not lead there, with the reason */
};

struct advertised {
    uint64_t hash; /* of the addresses */
    struct fetch *fetch;
    unsigned wait_ticks, bad_rounds;
    struct advertised_round round, last;
};

/* A server, with the connection that carries the calls to it. */
struct peer {
    struct peer_server server; /* its texts are in the arena of struct peers */
    struct peers *peers;
    struct channel channel;
    struct fetch *dialling;
    struct advertised advertised;
    bool should_renew;          /* the connection is older than a certificate of either end */
    char failure[ERR_TEXT_MAX]; /* why there is no connection; "" before the first attempt */
    int64_t warn_ms;            /* when a missing link deserves a warning; 0: it has had one */
    bool was_writer;            /* when the link last worked in both directions */
    unsigned unheard_ticks;     /* for which it has been live, and has had no link to this server */
    int64_t refusals;           /* answers "not the writer" on this connection */
    struct list_node sent;      /* calls that await its answer */
    struct list_node link;      /* in peers.leaving */
    char *former_name;          /* while it is there */
    struct reap reap;
};

struct peer_names {
    struct arena arena;
    struct reap reap;
};

/* A caller that is refused because it is not in the list. */
struct unlisted {
    uint64_t hash; /* of its id */
    int64_t since_ms, until_ms;
};

struct peers {
    struct server_state *server;
    struct task task;
    struct timer tick;
    struct store_observer observer;
    struct store_watch *watch;

    struct peer *all[PEERS_MAX]; /* this server is the first */
    size_t count;
    struct list_node leaving; /* no longer listed, but they owe answers: to their removal, say */
    struct peer_names *names;
    bool is_contested, is_twin; /* as in struct store_server */
    bool is_superseded;
    struct map rows; /* id -> struct server_row *, with those that were removed */

    struct list_node routes;
    struct list_node queued; /* calls that are not sent yet, in order */
    struct list_node held;   /* calls whose route runs here, or that have their answer */
    struct list_node gatherings;
    int64_t last_number;

    struct serve *port; /* NULL with one server */
    struct list_node inbound;
    struct unlisted unlisted;
    struct tls_context *dial_tls;
    struct problem *port_problem;

    struct peer_route enlist_route;
    struct peer_call *enlisting;
};

enum { PEERS_REFRESH = 1, PEERS_SEND = 2, PEERS_TICK = 4 };

/* ---- peers.c ---- */

struct peer *peer_of(const struct peers *p, struct str id);
struct peer *peer_writer(const struct peers *p);
struct str peer_address_at(const struct peer_server *s, size_t index); /* empty after the last */
void peers_send_beat(struct peers *p, struct channel *c);
/* The SPIFFE URI that all servers have. */
struct str peers_identity(const struct peers *p, struct arena *a);

/* ---- enlist.c ---- */

void enlist_init(struct peers *p);
/* Bring this server's row up to date; with one server, delete all rows. */
void enlist_step(struct peers *p);

/* ---- outbound.c ---- */

void outbound_dial(struct peer *x); /* unless there is a connection or an attempt */
void outbound_tick(struct peer *x);
void outbound_close(struct peer *x, const char *why);
bool outbound_is_ready(const struct peer *x);

/* ---- advertised.c ---- */

void advertised_tick(struct peer *x);
void advertised_forget(struct peer *x);
void advertised_problems(const struct peer *x, struct problems *out);

/* ---- superseded.c ---- */

struct fetch_answer;

void superseded_take_answer(struct peer *x, const struct fetch_answer *answer);

/* ---- inbound.c ---- */

int inbound_listen(struct peers *p, struct err *err) MUST_USE;
int inbound_certify(struct peers *p, struct err *err) MUST_USE;
void inbound_tick(struct peers *p);
bool inbound_hears(const struct peers *p, struct str id); /* calls of that server arrive */
void inbound_close(struct peers *p);

/* ---- call.c ---- */

void calls_send(struct peers *p); /* those of the queue whose server can be reached */
void calls_on_answer(struct peer *x, const struct envelope *e);
void calls_on_broken(struct peer *x);
void calls_abandon_own(struct peers *p); /* those whose route runs on this server */

/* ---- request.c ---- */

/* Whoever brought a request, and takes its answer. Embedded in its owner. */
struct requester {
    /* `err` is NULL or `body` is empty. The request is gone by then. */
    void (*on_answer)(struct requester *who, const struct err *err, struct str body);
    struct request *request; /* NULL unless a route has it */
};

void request_run(struct peers *p, struct requester *who, struct str from, struct str route,
                 struct str body);
void request_abandon(struct requester *who); /* harmless without a request */
