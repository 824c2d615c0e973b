/* What the files of the engine share; everybody else wants etcd_store.h.
 *
 * Flow: one step looks at all open calls. etcd_store.c reads the summary and keeps the role;
 *       etcd_follow.c brings the copy up to date; etcd_commit.c sends transactions and learns their
 *       outcome; etcd_queue.c merges deferred commits into such transactions; etcd_elect.c renews
 *       the lease and runs the election. etcd_move.c fills an empty prefix. etcd_set_back.c stops
 *       all servers when etcd has lost changes.
 */
#pragma once

#include "mesh/os/loop.h"
#include "store/etcd/client.h"
#include "store/etcd/etcd_store.h"
#include "store/etcd/layout.h"
#include "store/sqlite/replica.h"

/* A check of histories must fail without each of these safeguards. To show that it does, build with
 * CFLAGS=-DETCD_OMIT=OMIT_GUARD and so on. */
enum etcd_safeguard {
    OMIT_NOTHING,
    OMIT_GUARD,   /* transactions have no compares */
    OMIT_BARRIER, /* nobody waits for a read of etcd */
    OMIT_UNKNOWN, /* an unknown outcome is reported as a refusal */
    OMIT_COUNT,   /* the watch begins at the next revision, and its events are not checked */
};

#ifndef ETCD_OMIT
#define ETCD_OMIT OMIT_NOTHING
#endif

static inline bool etcd_omits(enum etcd_safeguard which)
{
    return which == ETCD_OMIT;
}

#define ETCD_REQUEST_MAX (4u << 20)
#define ETCD_RETRY_MS    1000 /* after etcd or the disk has refused something */

struct fault {
    enum etcd_trouble trouble;
    struct err why;
};

/* The transaction that is under way. */
struct proposal {
    bool is_open;
    struct arena arena;
    struct buf request;
    struct replica_change change;
    struct layout_last last;
    struct str sealed_last;
    struct etcd_call *call; /* NULL: to be sent again at `resend_ms` */
    int64_t resend_ms;
    bool is_checking;   /* the call reads the summary after a refusal */
    bool may_yet_apply; /* a try got no answer */
    struct err refusal;
};

/* Deferred commits, in groups that are one transaction each. */
struct commit_queue {
    struct list_node groups; /* oldest first; the first one follows the copy */
    size_t count;
    int64_t sent_ms;        /* of the first group; 0: it is not sent */
    uint64_t sent_id;       /* of its transaction */
    struct list_node ended; /* groups whose receipts are still to be called */
    struct list_node turns; /* of struct store_wait */
    bool holds_turns;       /* until no group is left */
    uint64_t last_scope;    /* that has committed */
    struct task task;
    struct timer timer;
};

struct following {
    struct etcd_call *watch;
    struct arena watch_arena; /* events of a revision that is not complete yet */
    struct etcd_kv *events;
    size_t event_count, event_cap;
    int64_t heard_ms, ended_ms;
    bool must_list, was_silent;
    struct etcd_call *page;
    struct listing *listing; /* NULL: none is under way */
    int64_t page_keys;
    int64_t retry_ms;
};

/* A read of the summary that serves only barriers. */
struct barrier_read {
    struct etcd_call *call;
    int64_t ticket, copy_seq; /* at its start */
};

struct barriers {
    int64_t tickets;     /* counts all reads of the summary; a barrier waits for the next number */
    int64_t main_ticket; /* of the engine's own read */
    int64_t wanted;      /* the highest ticket that a barrier waits for */
    int64_t started_ms;  /* of the last read */
    struct barrier_read reads[12];
};

struct candidacy {
    struct etcd_call *grant, *announce, *revoke;
    int64_t lease;
    int64_t live_lease;      /* the last one of this process that a summary has shown */
    int64_t contested_ms;    /* since when another process has held our key; 0: none does */
    int64_t announced_round; /* later summaries have our key; 0: it was not put */
    bool announced_resting, announced_linked;
    int64_t retry_ms, rest_until_ms;
    uint64_t term; /* that this server stands for, or has won; 0: none */
    struct str sealed_writer;
};

/* The other server with the highest seq. */
struct newest_server {
    char name[256];
    int64_t seq;
    int64_t round; /* of the last read that began before it was heard */
};

struct etcd_store {
    struct store_engine engine;
    struct etcd_store_options options;
    struct store *store;
    struct arena arena;
    struct etcd_settings settings;
    struct layout layout;
    const char *id;
    struct str claim; /* of the move that made this copy; empty if it joined */
    struct etcd_client *client;
    struct task task;
    struct watch news;
    struct timer timer;

    struct layout_last copy; /* the last transaction that the copy has */
    struct str sealed_last;  /* the same as it is in etcd; empty until one was applied */
    int64_t revision;        /* of etcd, up to which the copy is complete */

    struct etcd_call *read; /* of the summary */
    struct etcd_call *opening, *marking;
    int64_t round, read_ms, read_seq; /* its number, and the time and the copy's seq at its start */
    bool wants_read;
    struct arena summary_arena;
    struct layout_summary summary; /* the last one that descends from the copy */
    int64_t summary_round;
    bool has_new_summary;      /* during the step in which it came */
    int64_t goal_seq, goal_ms; /* with this seq the copy is current as of that time; 0: none */
    int64_t current_ms;
    bool is_cut_off; /* a commit could not even be sent, and no summary has come since */
    struct list_node waits;
    struct barriers barriers;

    struct store_role role;
    struct store_server *servers; /* in the summary's arena */
    uint64_t told;                /* a digest of the role that the observers know */

    struct proposal proposal;
    struct commit_queue queue;
    struct following following;
    struct candidacy candidacy;
    struct newest_server newest;

    struct fault read_fault;  /* of the last summary */
    struct fault copy_fault;  /* until the copy advances */
    struct fault write_fault; /* until etcd takes a write */
    struct fault twin_fault, stray_fault, final_fault;
    struct etcd_status counts;
};

/* ---- etcd_store.c ---- */

void etcd_fault(struct fault *f, enum etcd_trouble trouble, const char *fmt, ...) PRINTF_LIKE(3, 4);
/* Describe a status with which etcd has refused a call. */
void etcd_fault_of_answer(struct fault *f, const struct etcd_settings *s,
                          const struct etcd_answer *answer);
struct etcd_call *etcd_read_summary(struct etcd_client *c, const struct layout *l);
void etcd_update_role(struct etcd_store *e);
bool etcd_is_sound(
    const struct etcd_store *e); /* nothing is known to keep the copy from following */
/* Make the store a copy at `last`. With an `id` of NULL the server gets a new one. */
int etcd_enter(struct store *s, const struct etcd_settings *settings, const char *id,
               struct str claim, const struct layout_last *last, int64_t revision, struct err *err);
void etcd_write_position(const struct layout_last *last, int64_t revision, struct buf *out);

/* ---- etcd_follow.c ---- */

void etcd_follow_begin(struct etcd_store *e);
void etcd_follow_step(struct etcd_store *e);
void etcd_follow_stop(struct etcd_store *e);
/* Advance the copy, and call the watchers, which may commit. */
int etcd_apply(struct etcd_store *e, const struct replica_change *change,
               const struct layout_last *last, struct str sealed_last, int64_t revision,
               struct err *err);

/* ---- etcd_commit.c ---- */

enum etcd_outcome {
    OUTCOME_OPEN,
    OUTCOME_APPLIED,
    OUTCOME_FAILED, /* or not known; the error says which */
};

int etcd_check_ready(struct etcd_store *e, struct err *err); /* may this server commit? */
/* Make the proposal for a transaction. Nothing is sent before etcd_send_commit. */
int etcd_plan_commit(struct etcd_store *e, const struct store_txn *t, struct store_result *out,
                     struct err *err);
void etcd_send_commit(struct etcd_store *e);
/* The outcome of the commit that was sent at `sent_ms`. It is open only unless it `blocks`. */
enum etcd_outcome etcd_commit_outcome(struct etcd_store *e, int64_t sent_ms, bool blocks,
                                      struct err *err);
void etcd_set_unknown(struct err *err, const char *why);
int etcd_commit_now(struct etcd_store *e, const struct store_txn *t, struct store_result *out,
                    struct err *err);
int etcd_commit_closing(struct etcd_store *e,
                        struct err *err); /* names this server as the successor */
/* Begin the successor of the copy's last transaction. The caller adds to the request. */
struct proposal *etcd_propose(struct etcd_store *e, uint64_t term, struct str sealed_last);
void etcd_send_proposal(struct etcd_store *e);
void etcd_proposal_step(struct etcd_store *e);
void etcd_drop_proposal(struct etcd_store *e);

/* ---- etcd_barrier.c ---- */

#define ETCD_BARRIER_MS 5 /* between two reads that overlap */

int64_t etcd_barrier_ticket(struct etcd_store *e); /* call it when a read of the summary starts */
/* The barriers up to this ticket pass when the copy has `seq`. */
void etcd_barrier_aim(struct etcd_store *e, int64_t ticket, int64_t seq);
void etcd_barrier_step(struct etcd_store *e);
bool etcd_barrier_is_due(const struct etcd_store *e); /* a read for one is yet to start */
void etcd_barrier_stop(struct etcd_store *e);

/* ---- etcd_queue.c ---- */

void etcd_queue_init(struct etcd_store *e); /* sets the engine's functions for commits */
void etcd_queue_step(struct etcd_store *e);
void etcd_queue_follow(struct etcd_store *e); /* the copy has advanced */
void etcd_queue_fail(struct etcd_store *e, const char *why);
void etcd_queue_done(struct etcd_store *e); /* calls all who wait */

/* ---- etcd_reseal.c ---- */

int etcd_sum_rows(struct store *s, const struct layout *l, uint64_t *sum, struct err *err);
/* The sum for an election: it is made anew if another key has sealed the last transaction. */
int etcd_sum_for_term(struct etcd_store *e, uint64_t *sum, struct err *err);

/* ---- etcd_set_back.c ---- */

bool etcd_is_behind_newest(const struct etcd_store *e, const struct layout_summary *s);
/* `newest_name` is the name of a server that has what the summary lacks. */
void etcd_mark_set_back(struct etcd_store *e, const struct layout_summary *s,
                        const char *newest_name);

/* ---- etcd_elect.c ---- */

void etcd_elect_step(struct etcd_store *e);
bool etcd_has_won(const struct etcd_store *e);
void etcd_resign(struct store_engine *engine, int64_t for_ms);
void etcd_drop_lease(struct etcd_store *e);
