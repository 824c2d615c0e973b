/* The state of the session, which the files of this folder share. Other folders use link.h.
 *
 * Flow:    servers.c finds a server and link.c connects to it. announce.c sends the hello and later
 *          reports. receive.c dispatches what the server sends, the configuration to commit.c.
 * Threads: the control thread.
 */
#pragma once

#include "cmd/agent/link/link.h"
#include "cmd/agent/link/member_callers.h"
#include "cmd/agent/link/stamp.h"
#include "cmd/agent/state/learned_servers.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/backoff.h"
#include "mesh/catalog/message.h"
#include "mesh/os/dial.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "proxy/wire/io.h"

#define CONNECT_MS 10000

enum {
    NOTE_IO = 7,
    NOTE_RETRY = 8,
    NOTE_PING = 16,
    NOTE_SILENCE = 32,
    NOTE_REPORT = 64,
    NOTE_RENEW = 128,
    NOTE_NO_PONG = 256,
    NOTE_REGISTER = 512,
    NOTE_NEWS = 1024,
    NOTE_PROPAGATED = 2048,
};

/* One HOST:PORT. A name is looked up when its time is over, and after each failure: it may have
 * other addresses by now. */
struct server {
    struct link *link;
    char name[TOKEN_ENDPOINT_MAX];
    struct resolver_answer found; /* the last that there was */
    int64_t until_ms;
    struct lookup *lookup; /* under way */
};

/* What the welcome of this session has said about older rules. */
struct link_hold {
    bool is_on;        /* the server holds back its rules, and the agent takes only instances */
    bool is_agreed;    /* the next commit may go back */
    bool awaits_hosts; /* instances were left out, because their hosts may be about to connect */
    bool has_reported;
    uint64_t digest; /* of the last message `kept` */
};

struct link {
    struct agent_state *agent;
    struct link_options options;
    struct uplink uplink;
    struct map refusing;    /* the refusals of the answer under way; see state.refused */
    bool was_never_revoked; /* uplink.never_revoked at the last whole answer */
    struct task task;
    struct timer retry, ping, pong, silence, report;
    struct timer pace;     /* runs while a registration is held back */
    int64_t paced_ms;      /* when the allowance of registrations is full again */
    int64_t quiet_ms;      /* until when a missing server may be restarting; 0: it is not */
    struct watch news;     /* see mesh/os/news.h, which owns the descriptor */
    struct fetch *fetch;   /* connecting */
    struct fetch *showing; /* what the server once said of this host */
    bool has_shown;        /* and it was no member all the same */
    struct io io;
    struct bytes in;
    bool up;          /* the connection is upgraded */
    bool needs_whole; /* a commit did not add up, so the next hello has no sketch */
    bool is_back;     /* at the address of the join, after another */
    bool withdrawn;   /* this agent stops: nothing new is taken */
    struct resolver *resolver;
    struct clock *clock; /* a comparison under way */
    struct revoked_hosts *revoked_hosts;
    struct learned_servers learned;
    struct server *servers[2 * AGENT_SERVERS_MAX]; /* the learned ones, then those of the join */
    size_t server_count;
    size_t server_next;                  /* the one to try first, or that we talk to */
    struct addr dialled[DIAL_ADDRS_MAX]; /* of servers_current() */
    int64_t lookups_until_ms;            /* an attempt waits for a slow name; 0: none does */
    struct addr at;                      /* which of its addresses answered last */
    struct tls_context *tls;             /* with the host certificate */
    struct tls_context *tls_bare;        /* without: to come back after expiry */
    struct resources pending;            /* held plus changes since the last commit */
    char *epoch;                         /* of the server */
    struct stamp stamp;
    struct link_hold hold;
    struct backoff backoff;
    int64_t since_ms;
    struct member_report members_reported;
    uint64_t callers_reported; /* the last change of plaintext callers that the server knows */
    unsigned problem_changes;  /* when problems were collected last */
    bool has_reported;         /* in this session */
    size_t members;            /* services that the server was told to be such (is_member) */
    char *told_problems;       /* the last message about them in this session; NULL: none */
    struct {
        bool is_due;
        uint64_t seq, revision;
        uint64_t reported;                  /* the revision whose problems have been sent */
    } ack;                                  /* of the last commit of this session */
    struct problem *withheld[PROBLEMS_MAX]; /* the labels that the server has not granted */
    char server_name[256];
    struct {
        uint64_t number;  /* the offer of the open question; 0: there is none */
        int64_t again_ms; /* from when a host that is cut off is asked about again */
        struct timer timer;
    } propagation;
};

/* ---- link.c ---- */

/* Connect, unless a session exists or is being made. */
void link_connect(struct link *l);
/* Record why there is no session, and schedule the next attempt. */
void link_retry_later(struct link *l, const char *why);
/* End the session and try the next server. */
void link_fail(struct link *l, const char *why);
/* The same at the request of the server, without delay. */
void link_move(struct link *l, struct str to);
/* Send a message and release `body`. Without a session the message is lost. */
void link_send(struct link *l, struct buf *body);
/* Initialize `body` and open a message in it; link_end_message() sends it. */
struct json_writer link_begin_message(struct buf *body, enum message_type type);
void link_end_message(struct link *l, struct json_writer *w);
void link_send_empty(struct link *l, enum message_type type);

/* ---- servers.c ---- */

void servers_init(struct link *l);
void servers_done(struct link *l);
/* Take the addresses of the message `servers`. */
void servers_learn(struct link *l, const struct node *msg);
int servers_make_tls(struct link *l, struct err *err);
void servers_next(struct link *l);
/* Try this HOST:PORT first, or if it is not known, the next server. */
void servers_prefer(struct link *l, struct str name);
/* Note the address that has answered. */
void servers_reached(struct link *l, const struct addr *at);
/* Return true if there are addresses to dial. Otherwise names are looked up, and link_connect() or
 * link_retry_later() follows. */
bool servers_resolve(struct link *l);
/* The addresses of all servers, those of the current one first. */
struct fetch_server servers_current(struct link *l);
/* Start a request whose peer must have the identity of a server. Returns NULL without an address.
 */
struct fetch *servers_fetch(struct link *l, struct fetch_request *r, fetch_fn *done, void *arg);
/* These implement struct uplink. */
size_t servers_list(struct uplink *u, struct addr *out, size_t max);
size_t servers_list_store(struct uplink *u, struct addr *out, size_t max);
struct fetch *servers_call(struct uplink *u, bool with_certificate, const char *method,
                           const char *path, struct str body, fetch_fn *done, void *arg);
struct fetch *servers_probe(struct uplink *u, fetch_fn *done, void *arg);

/* ---- announce.c ---- */

/* Send the first messages of a session. */
void announce_session(struct link *l);
/* Send what has changed since the last call, and schedule the next one. */
void announce_changes(struct link *l);
void announce_news(struct link *l); /* report the changes soon */

/* ---- propagation.c ---- */

/* Ask when the callers have the last registration, unless they do or a question is open. */
void link_ask_propagation(struct link *l);
void link_take_propagation(struct link *l, const struct node *msg);
void link_confirm_propagation(struct link *l);

/* ---- receive.c ---- */

void receive_message(struct link *l, struct str body);
void receive_clear_withheld(struct link *l);

/* ---- commit.c ---- */

/* Describe what the agent holds, so that the server sends only the difference. */
void commit_write_state(const struct link *l, struct json_writer *w);
void commit_on_welcome(struct link *l, const struct node *msg);
void commit_on_changes(struct link *l, const struct node *msg);
void commit_on_commit(struct link *l, const struct node *msg);
/* The message `servers` names a later place in the store that has the same configuration. */
void commit_on_servers(struct link *l, const struct node *msg);
/* A pong names a newer revision that has the same configuration for this host. */
void commit_on_pong(struct link *l, const struct node *msg);
