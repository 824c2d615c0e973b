/* Private to the files of this folder; other parts include session.h.
 *
 * Flow:      session.c opens, reads and closes a session. session_messages.c handles the agent's
 *            messages, and session_services.c its registrations. session_push.c sends its view.
 *            session_status.c describes it to the API. session_follow.c watches the store.
 *            The files named hold decide whether hosts get rules at all (hold.h).
 * Ownership: session.c creates and frees a session. After session_close() it stays valid until the
 *            end of the turn, with `closed` set.
 */
#pragma once

#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/held.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/publish/registration.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/session/session.h"
#include "mesh/base/backoff.h"
#include "mesh/base/multimap.h"
#include "mesh/catalog/catalog.h"
#include "mesh/os/problems.h"
#include "proxy/rpc/serve.h"
#include "store/records/hold_rows.h"
#include "store/records/revision.h"
#include "store/store.h"

enum {
    SESSION_IO = IO_NOTE_READ | IO_NOTE_WRITE | IO_NOTE_ROOM,
    SESSION_SILENCE = 8,
    SESSION_PUSH = 16,
    SESSION_RECHECK = 32,
    SESSION_RETRY = 64
};

/* The requests for a reserve: session_reserve.c. */
struct reserves {
    struct loop *loop;
    struct task task;
    struct timer timer;
    struct publish_listener listener;
    uint64_t publication;          /* counts those that may change a reserve */
    struct list_node current, due; /* of sessions */
    struct session *sending;
    size_t next;      /* the index in the catalog of its next service */
    struct buf lines; /* of the services before that one */
    int64_t paid_ms;  /* when the rate permits the next reserve */
};

/* What has changed in the store, until it has had its effects: session_follow.c. */
struct session_news {
    struct server_state *server;
    struct task task;
    struct store_watch *watches[5];
    struct map hosts;     /* ids */
    struct map relabeled; /* "NAMESPACE/SERVICE" */
    struct map reserved;  /* "KEY=VALUE" */
};

/* Hosts that connect while they have a session: contest.c. */
struct contests {
    struct list_node all;
    struct peer_route contest_route, evict_route;
};

/* A registration that the writer has yet to store: session_services.c. */
struct unstored {
    struct str services; /* owned; empty if there is none */
    struct peer_call *call;
    struct timer timer; /* after a failure */
    int64_t since_ms;
    unsigned failures;
    bool is_outdated;  /* it or the store has changed since the call began */
    bool owes_result;  /* the agent has sent it, and has no response yet */
    bool is_contested; /* the host has an older session */
    bool has_written;
};

/* Agents that wait until the others have their registrations: propagation.c. */
struct propagation {
    struct server_state *server;
    struct task task;
    struct timer timer;
    struct peer_route route;
    struct list_node barriers;
    struct peer_call *round;
    bool is_asked; /* a session waits for the next round */
};

#define DIGEST_TEXT 17u /* bytes of a digest of documents, with its NUL */

/* The stamp that was made last, and the digest of the head: session_stamp.c. */
struct stamps {
    char text[192]; /* empty: none */
    uint64_t revision;
    int64_t agreed_ms, revoked_ms, moved_ms;
    struct {
        int64_t revision;
        char text[DIGEST_TEXT]; /* empty: none */
    } digests[2];               /* the newer one first */
};

/* Sessions whose documents wait to be compared: hold_reports.c. */
struct hold_reports {
    struct server_state *server;
    struct task task;
    struct timer timer, retry_timer;
    struct peer_route route, stamp_route;
    struct list_node waiting;
    hold_examine_fn *examine;
};

/* What one session tells the writer: hold_reports.c. */
struct host_report {
    struct hold_row row; /* its revision is -1 if the host has no stamp */
    char digest[DIGEST_TEXT];
    struct arena findings; /* of the lists in `row` */
    struct str kept;       /* the items of the last message `kept`; owned */
    struct list_node waiting;
    struct peer_call *call;
    bool is_unstored, has_failed;
    bool was_in_use;    /* by the verdict on the host before this session */
    bool predates_move; /* the host's place in the store may be that in another database */
};

#define HOLD_RETURN_MS (BACKOFF_OUTAGE_MS + 3000) /* in which a running agent connects */

/* hold_start.c */
struct hold_start {
    struct task task;
    struct timer timer;
    struct list_node waiting; /* of struct hold_wait */
    uint64_t revision;        /* at the start */
    int64_t wall_ms;          /* likewise */
    int64_t end_ms;
    int64_t reports_ms; /* until then a connected host may still report */
    bool has_writer, is_waiting, is_over;
    bool is_verified; /* no host has to be awaited after the wait */
};

/* hold_probe.c */
struct hold_probe {
    struct task task;
    struct timer timer;
    struct list_node waiting; /* of struct hold_wait */
    uint64_t number;          /* counts the probes */
    int64_t poll_ms, end_ms;
    int64_t valid_ms;  /* until then the last result holds */
    struct map broken; /* ids of the hosts whose connections broke */
    int64_t broken_ms; /* the last time of that */
};

/* hold.c */
struct hold {
    struct server_state *server;
    struct task task;
    struct timer timer, await_timer;
    struct job job;
    struct store_watch *watch;
    struct publish_listener listener;
    struct hold_reports reports;
    struct arena arena; /* of the next two */
    struct hold_agreement agreement;
    struct hold_row *rows;
    size_t row_count;
    struct hold_revocations revocations;
    int64_t revoked_ms;   /* the last of those */
    int64_t moved_ms;     /* of hold_move_read */
    int64_t next_ms;      /* before which the rows are not read again */
    int64_t await_end_ms; /* when awaited hosts are given up; 0: not yet known */
    struct hold_start start;
    struct hold_probe probe;
    struct problem *problems[4];
    bool is_on, is_behind, awaits_hosts;
    bool has_moved;     /* the hold is on because another database may run */
    bool has_successor; /* hold_find_successor found one at the last refresh */
};

struct sessions {
    struct session *first;
    struct map by_host;       /* host id -> struct session * */
    struct map removed;       /* host id -> an entry of removed_hosts.c */
    struct list_node refused; /* those with a service that was refused */
    struct list_node waiting; /* those that a change concerns, until it is their turn */
    struct multimap readers;  /* which sessions a change concerns */
    struct task push_task;
    struct timer push_timer;
    struct list_node announcing; /* those that only lack services which they do not call */
    int64_t announced_us;        /* up to when the rate of announcements is used */
    struct {
        int64_t since_ms, until_ms; /* of the count; up to when announcements are slowed */
        size_t services;            /* in the catalog when the count began */
    } crowd;
    struct publish_listener listener;
    struct reserves reserves;
    struct session_news news;
    struct list_node handlers;
    struct contests contests;
    struct propagation propagation;
    uint64_t publication; /* counts them */
    struct stamps stamps;
    struct hold hold;
    struct timer stamp_timer; /* until all agents are told of a new revision */
    int64_t stamped_ms;
    uint64_t stamped_revision;
    int64_t published_seq; /* the views have everything of the store up to here */
};

struct session {
    struct server_state *server;
    struct session *next, *prev;
    struct list_node waiting; /* in sessions.waiting or sessions.announcing */
    struct list_node refused; /* in sessions.refused */
    struct task task;
    struct io io;
    struct timer silence;
    struct reap reap;
    struct bytes in;
    char *host_id, *host_name, *version, *nack;
    char *tls_library;      /* NULL before the hello */
    char *ns;               /* of callers that belong to no service */
    char *network;          /* of the host, or empty */
    char *taken_ports;      /* a JSON array; NULL if there are none */
    char *absent_binds;     /* addresses of gateways that the host lacks, as words */
    char *drains;           /* a JSON array; NULL before the first report */
    char *problems, *notes; /* as the agent reports them, a line each; NULL if there are none */
    char *problem_codes;    /* a line for each problem */
    char *note_codes;       /* a line for each note */
    char *capture; /* the capture back end or "off"; NULL if the agent does not report it */
    char *certificates_end;                /* the earliest expiry of its certificates, or NULL */
    char *open_backends, *closed_backends; /* words; see sessions_backend_state() */
    bool is_unsaved; /* the agent cannot write its configuration to the disk */
    struct addr peer;
    struct str address; /* of the host, by its hello; owned, and empty if it is not believed */
    struct addr rival;  /* another machine with the same identity; family 0 if there is none */
    int64_t rival_ms;
    struct held held;
    struct view_reader reader; /* in sessions.readers */
    struct map subscriptions;  /* key -> session */
    uint64_t withheld_sum;     /* of the last "withheld"; 0: its list was empty */
    size_t subscription_changes;
    struct problem *subscription_problem;
    struct list_node reserve_request; /* in a list of struct reserves */
    struct str reserve_sketch;        /* of that request; owned */
    uint64_t reserve_publication;     /* of the reserve that it got last */
    struct registration registration;
    struct unstored unstored;
    struct str held_hello; /* owned; while it waits, no other message is read */
    struct store_wait barrier;
    uint64_t seq_sent, seq_acked, revision_sent, revision_acked;
    uint64_t publication_sent, publication_acked;
    struct {
        uint64_t asked, in_round;
    } propagation; /* the agent's numbers; 0: none */
    struct {
        uint64_t number, acked; /* of the last probe, and the bytes acknowledged before it */
    } probe;
    int64_t admitted_ms; /* by the loop's clock */
    int64_t connected_ms, seen_ms;
    int64_t pushed_ms; /* the time of the last commit */
    size_t sent_bytes; /* since that commit */
    struct {
        char *epoch, *sum, *sketch; /* NULL once the welcome is sent */
        uint64_t revision;
        int64_t store_seq; /* 0: the agent does not say */
    } hello;               /* the state that the agent reported */
    struct host_report report;
    bool is_held; /* it was welcomed during a hold */
    bool is_stamp_outdated;
    bool has_rules;   /* of its own, at the welcome */
    bool is_local;    /* the agent runs on the server's machine */
    bool was_stopped; /* the agent has ended its last session by announcing its stop */
    bool wants_listings;
    bool has_hybrid_group;
    bool is_present; /* presence.h has been told */
    bool said_hello, closed, dirty, ejected;
    bool awaits_publish;          /* nothing is sent until the catalog has the host's services */
    bool is_announcing;           /* `waiting` is in sessions.announcing */
    bool is_leaving;              /* the agent is stopping; its endpoints stay, and are used last */
    bool is_checked;              /* no change affects the view; it is compared to verify that */
    size_t checked_subscriptions; /* subscription_changes when that check was queued */
};

/* ---- session.c ---- */

void session_close(struct session *x, const char *why); /* does nothing if it is closed */
/* Tell the agent or Envoy of a host that it is no member, and close. */
void session_eject(struct server_state *s, struct str host_id, const char *why);
void session_evict_agentless(struct server_state *s, struct str host_id, const char *why);
void session_watch_peer(int fd);                                    /* enable TCP keep-alive */
void session_send_empty(struct session *x, enum message_type type); /* one without members */
void session_send_aside(struct session *x, struct buf *body); /* not counted as part of a push */
/* Record that another machine tried to take this session. Returns false if it was known already. */
bool session_note_rival(struct session *x, const struct addr *rival);
/* Start the session, and close the one that the host has. */
void session_admit(struct server_state *s, struct serve_request *r, struct str host_id);

/* The handler after `before` (NULL: the first); NULL past the last. */
const struct session_handler *session_next_handler(const struct server_state *s,
                                                   const struct session_handler *before);

/* ---- session_follow.c ---- */

int session_news_init(struct session_news *n, struct server_state *s, struct err *err) MUST_USE;
void session_news_done(struct session_news *n);

/* ---- contest.c ---- */

/* Admit `r`, unless the host has a session on some server whose machine proves to be alive. */
void contest_begin(struct server_state *s, struct serve_request *r, struct str host_id);
void contests_init(struct contests *all, struct server_state *s);
void contests_done(struct contests *all); /* may be called twice */

/* ---- propagation.c ---- */

void propagation_init(struct propagation *p, struct server_state *s);
void propagation_done(struct propagation *p); /* after peers_stop_answering */
void propagation_request(struct session *x, const struct node *msg);
/* Begin a round soon if a session waits for one, as after its registration was stored. */
void propagation_resume(struct propagation *p);

/* ---- session_messages.c ---- */

void session_handle_message(struct session *x, struct str body);
/* Go on with a hello that has waited for its registration; else do nothing. */
void session_resume_hello(struct session *x);
void session_set_present(struct session *x);
void session_send_name(struct session *x);
/* Copy a text of the agent, shortened and without control characters. */
char *session_clean_text(struct str s);

/* ---- session_services.c ---- */

/* Store the services in the registry and send the results to the agent. With `is_again`, nothing is
 * sent if the results are unchanged. With several servers, that may happen after it has returned.
 */
void session_register_services(struct session *x, const struct node *list, bool is_again);
void session_retry_registration(struct session *x);
void session_drop_unstored(struct session *x);
void session_handle_register(struct session *x, const struct node *msg);
/* Tell the agent which grants of labels it lacks, if that has changed. */
void session_send_withheld(struct session *x);
/* Check the last registration again, because grants or the services of other hosts have changed. */
void session_recheck_services(struct session *x);
void session_leaving(struct session *x, bool is_shutdown);
void session_handle_ping(struct session *x);

/* ---- session_subscriptions.c ---- */

void session_subscribe(struct session *x, const struct node *list);
void session_unsubscribe(struct session *x, const struct node *list);

/* ---- session_reserve.c ---- */

void reserves_init(struct reserves *all, struct server_state *s);
void reserves_done(struct reserves *all);
void session_request_reserve(struct session *x, const struct node *msg);
void session_cancel_reserve(struct session *x);

/* ---- session_stamp.c ---- */

/* Add the member "stamp" of a revision to a message. */
void session_write_stamp(const struct session *x, uint64_t revision, struct json_writer *w);
/* With several servers, add the member "storeSeq": the place of the views in the store. */
void session_write_store_seq(const struct session *x, struct json_writer *w);
/* Might the view of this server, which differs from the agent's, be the older of the two? */
bool session_may_be_behind(const struct session *x);
/* Fill in x->report.row, which says whether the agent has rules that the database lacks. Fails if
 * the history cannot be read. */
int session_check_history(struct session *x, const struct node *hello, struct err *err) MUST_USE;
/* The same for the stamp of an Envoy. The revision of `out` is -1 unless the stamp is signed. */
int session_check_stamp(const struct server_state *s, struct str text, struct hold_row *out,
                        struct err *err) MUST_USE;
/* The digest of all documents of the head. */
struct str session_head_digest(const struct server_state *s);

/* ---- hold.c ---- */

int hold_init(struct hold *h, struct server_state *s, struct err *err) MUST_USE;
void hold_done(struct hold *h); /* also of one that is all zero */
/* Is this row a reason for the hold, apart from revocations? */
bool hold_lacks_documents(const struct hold *h, const struct hold_row *row);
/* Is this row a reason for the hold? */
bool hold_counts(const struct hold *h, const struct hold_row *row);
/* Begin the hold if the row counts, without waiting for the writer. */
void hold_note_claim(struct hold *h, const struct hold_row *row);
/* On the writer: a report speaks for the mesh, so the awaited hosts are given up soon. */
void hold_limit_wait(struct hold *h);
/* The server that names the latest move, if this one lacks that move; else NULL. */
const struct peer_server *hold_find_successor(const struct hold *h);
/* Begin or end the hold for such a server. Returns true if there is one. */
bool hold_follow_successor(struct hold *h);
int hold_refresh(struct hold *h, struct err *err) MUST_USE;
bool hold_has_unread_report(const struct hold *h);
void hold_refresh_soon(struct hold *h);
void hold_tell_hosts(struct hold *h); /* that the hold or the start has begun or ended */
void hold_resume_all(struct list_node *waiting);

/* ---- hold_start.c ---- */

void hold_start_init(struct hold *h);
void hold_start_done(struct hold_start *t);
/* On the writer: are more than `missing` of the hosts back that were members at `start_ms`? */
bool hold_most_are_back(const struct server_state *s, int64_t start_ms, size_t missing);
/* Has the host been running without a pause, and got all that the server had at its start? */
bool hold_is_witness(const struct hold *h, const struct hold_row *report);
/* The session gets SESSION_PUSH when this may have changed. */
bool hold_delays_welcome(const struct session *x);

/* ---- hold_probe.c ---- */

void hold_probe_init(struct hold *h);
void hold_probe_done(struct hold_probe *p);
bool hold_probe_passes(struct server_state *s, struct hold_wait *w); /* as hold_passes */
void hold_probe_note_close(const struct session *x);

/* ---- hold_reports.c ---- */

void hold_reports_init(struct hold_reports *all, struct server_state *s);
void hold_reports_done(struct hold_reports *all);
void host_report_init(struct host_report *r);
void host_report_done(struct session *x);
void hold_report_hello(struct session *x); /* after session_check_history */
void hold_take_kept(struct session *x, const struct node *msg);

/* ---- hold_status.c ---- */

void hold_update_problems(struct hold *h);
struct str hold_describe_agreement(const struct hold *h, struct arena *a); /* for the audit log */

/* ---- session_push.c ---- */

/* Start the task of pushes, and listen for publications. */
void sessions_init_pushes(struct sessions *all, struct server_state *s);

/* Respond to the hello, and send what the agent lacks of its view. */
void session_welcome(struct session *x, const struct node *hello);
void session_push(struct session *x);          /* send the changes of the view */
void session_await_publish(struct session *x); /* wait for the next publication */
void session_pong(struct session *x);
/* Send each agent its stamp again, because an agreement has changed it. */
void sessions_renew_stamps(struct sessions *all);
/* Whether the agent has applied everything that is published, and its revision. */
bool session_is_synced(const struct session *x);
uint64_t session_revision(const struct session *x);
void session_handle_ack(struct session *x, const struct node *msg, bool good);
