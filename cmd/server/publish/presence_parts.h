/* Private to the files of presence; other parts include presence.h.
 *
 * Flow:      presence_report.c keeps the sessions of this server and tells the writer.
 *            presence_claims.c collects those of all servers there, and presence_judge.c turns them
 *            into rows, using the absence time that presence_clocks.c counts. presence.c follows
 *            the rows.
 */
#pragma once

#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/presence.h"
#include "store/store.h"

/* A report is {"whole": BOOL, "hosts": [{"id", "address", "network", "ageMs", "left", "over",
 * "wasStopped"}]}.
 * Changes are refused with ERR_MISSING if the writer has not received a full report. */
#define REPORT_ROUTE     "presence.report"
#define REPORT_EVERY_MS  2000  /* even if nothing has changed */
#define REPORT_SILENT_MS 10000 /* a server that sends no report for this long is considered gone */

/* A session, or an Envoy. */
struct attendance {
    struct addr from; /* family 0: an Envoy */
    char network[64]; /* a label's value; empty if it declares none */
    int64_t since_ms; /* by this server's loop */
    bool has_left;
    enum departure how;
    bool is_over;
    bool was_stopped; /* before this session */
};

/* presence_report.c */
struct reporter {
    struct task task;
    struct timer timer;
    /* host id -> struct attendance, owned; ended sessions stay until they are reported */
    struct map sessions;
    struct map changed; /* host ids */
    struct list_node calls;
    struct str writer; /* the id of the writer that has been sent a full report; owned */
};

/* What the writer knows of one server. */
struct source {
    struct str id; /* owned; empty for the writer itself */
    int64_t heard_ms;
};

/* A server says that it has a session of the host. */
struct claim {
    struct claim *next; /* agents before Envoys, and the oldest first */
    const struct source *source;
    struct attendance session;
};

/* What the writer knows of one host. */
struct presence_member {
    struct claim *claims;
    bool has_left;
    enum departure how;
    bool is_unseen;    /* it has not connected since its server or the writer was lost */
    bool is_outdated;  /* it has come back from a stop that the store does not know of */
    int64_t unseen_ms; /* loop time of that loss */
    int64_t since_ms;  /* loop time at which the last session ended */
    int64_t before_ms; /* its absence from before this server became the writer */
    int64_t grace_ms;  /* loop time until which `state` stays */
    int64_t held_ms;   /* the part of its absence that does not count */
    /* loop time until which it is not removed after the server was paused; 0: not set yet */
    int64_t spared_ms;
    bool is_new;     /* it has joined under this writer, and has never connected */
    bool is_missing; /* it has had a session, and no new host has taken its place */
    bool is_reached; /* by callers, as far as the last call shows */
    enum presence state;
};

/* presence_clocks.c */
struct clocks {
    int64_t checked_ms; /* loop time of the last call of clocks_advance() */
    int64_t unsure_ms;  /* loop time until which no silent host is removed */
    bool are_stopped;   /* for all silent hosts */
    bool is_unsure;     /* the timers are paused, or no host has a session */
    bool has_paused;    /* the server did not run for a while before that call */
};

/* presence_judge.c; it is empty unless the job runs. */
struct presence_judge {
    struct job job;
    struct task task;
    struct timer timer, save_timer;
    int64_t started_ms;
    struct clocks clocks;
    struct map members; /* host id -> struct presence_member, owned */
    struct map unsaved; /* host ids whose rows may be outdated */
    struct map saving;  /* those whose rows are on their way to etcd */
    struct store_wait turn;
    struct store_receipt receipt;
    bool is_saving; /* waiting for `turn` or `receipt` */
    struct problem *problem;
};

/* presence_claims.c; also empty unless the job runs. */
struct claims {
    struct task task;
    struct timer timer;
    struct peer_route report_route, where_route;
    struct source self;
    struct map sources;  /* server id -> struct source, owned */
    struct map disputes; /* host id -> struct dispute, owned */
};

/* A row of the store. */
struct verdict {
    enum presence state;
    struct absence absence;
    int64_t written_ms; /* by the wall clock */
    bool is_missing, is_reached;
};

struct presences {
    struct server_state *server;
    struct store_watch *watch;
    struct store_observer observer;
    struct map verdicts; /* host id -> struct verdict, owned; none for a host in use */
    int64_t upset_ms;    /* loop time at which the servers or their roles last changed */
    struct reporter reporter;
    struct claims claims;
    struct presence_judge judge;
};

/* ---- presence_report.c ---- */

void reporter_init(struct presences *p);
void reporter_done(struct presences *p);
void reporter_follow_writer(struct presences *p); /* call when the writer may have changed */

/* ---- presence_claims.c ---- */

void claims_init(struct presences *p);
void claims_done(struct presences *p);
void claims_clear(struct presences *p);
/* true if a live server is not reporting its sessions */
bool claims_lack_a_server(const struct presences *p);
/* Note the beginning, the announced stop or the end of a session. */
void claims_take(struct presences *p, const struct source *source, struct str host_id,
                 const struct attendance *session);

/* ---- presence_clocks.c ---- */

#define CLOCKS_CHECK_MS 60000 /* between two calls of clocks_advance(), at most */

/* Account for the time since the last call. It precedes each check of all hosts. */
void clocks_advance(struct presences *p);
/* A session of the host has begun or ended, so its absence starts anew. */
void clocks_restart(struct presences *p, struct presence_member *m);
bool clocks_are_stopped(const struct presences *p, const struct presence_member *m);
/* Return how much longer a host that is due for removal may still reconnect, or 0. */
int64_t clocks_respite_ms(struct presences *p, struct presence_member *m, int64_t remove_ms);

/* ---- presence_judge.c ---- */

void judge_init(struct presences *p); /* adds the job */
void judge_done(struct presences *p);
struct presence_member *judge_member(struct presences *p,
                                     struct str host_id); /* made if it is new */
int64_t judge_away_ms(const struct presences *p, const struct presence_member *m);
void judge_host(struct presences *p, struct str host_id,
                struct presence_member *m); /* after a change */
void judge_save_soon(struct presences *p, struct str host_id);
/* The row of the host has changed, perhaps by a commit of unknown outcome. */
void judge_check_row(struct presences *p, struct str host_id);
