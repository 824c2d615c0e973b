/* The decisions that add, remove or restart a member of an etcd that weft runs. A wrong one costs
 * the majority or a copy of the data.
 *
 * Flow:      managed_etcd.c and leader_check.c collect the facts, ask here, and carry out the
 *            answer.
 * Ownership: a member that is returned points into the list that was given.
 * Threads:   any; the functions make no call, and read no file or clock.
 */
#pragma once

#include "store/etcd/wire_members.h"

#define MEMBER_CRASHES_MAX  5u    /* starts without an answer; after more, the member is replaced */
#define MEMBER_UNSTARTED_MS 30000 /* a learner that never ran keeps others from joining */

/* ---- this machine's member ---- */

struct own_facts {
    /* the server */
    bool is_calling;  /* the last change of the members is not answered yet */
    bool is_removed;  /* by weft server remove */
    bool is_twin;     /* another live server has its id */
    bool is_enlisted; /* the store lists it */
    /* its member */
    struct str peer_url, name;
    uint64_t id;            /* in etcd; 0: it creates the cluster, or has no member yet */
    bool has_folder;        /* a member was made, whatever has become of its data */
    bool has_data;          /* the folder has a log */
    bool can_start;         /* it has data, or has never run */
    bool has_present_peers; /* it was made for the present list of members */
    unsigned starts;        /* see member_count_starts() */
};

enum member_action {
    MEMBER_ADD,     /* ask etcd for a learner */
    MEMBER_BEGIN,   /* delete the data, and start as the new member */
    MEMBER_AWAIT,   /* let the new member start */
    MEMBER_REPLACE, /* remove the member; a later round adds a new one */
    MEMBER_PROMOTE,
    MEMBER_KEEP,
};

struct member_step {
    enum member_action action;
    const struct etcd_member *member; /* NULL with MEMBER_ADD */
};

/* Say whether this server may change any member now. `members` is NULL unless a majority has just
 * confirmed the list. */
bool member_may_act(const struct own_facts *own, const struct etcd_members *members);
/* Choose what to do about this machine's member. It requires member_may_act(). */
struct member_step member_next_step(const struct own_facts *own,
                                    const struct etcd_members *members);
const struct etcd_member *member_at_url(const struct etcd_members *members, struct str peer_url);

enum member_event {
    MEMBER_SILENT,
    MEMBER_ANSWERED,
    MEMBER_STARTED,      /* since the last round */
    MEMBER_MISCONFIGURED /* it was started again after it had refused its settings */
};

/* Return the number of starts since the member last answered, after one more round. */
unsigned member_count_starts(unsigned starts, enum member_event event);

/* ---- other members; the sets have a bit for each index of the list ---- */

/* The member that was last seen without having run, and since when. It starts zeroed. */
struct unstarted_member {
    uint64_t id;
    int64_t since_ms;
};

/* Return a member that the writer should remove, or NULL: one that has run and whose server is not
 * among `with_server`, or one that has not started for MEMBER_UNSTARTED_MS. */
const struct etcd_member *member_find_stray(const struct etcd_members *members,
                                            uint32_t with_server,
                                            struct unstarted_member *unstarted, int64_t now_ms);

/* Say whether a majority of the voters would answer without the member of this server. `members`
 * may be NULL. */
bool member_is_dispensable(const struct etcd_members *members, uint32_t failing,
                           struct str server_id);

/* ---- a restart for new authorities ---- */

struct restart_facts {
    bool is_checked;    /* the process runs, and a round of checks has reached it */
    bool do_all_answer; /* all members have served the last round */
    bool has_old_trust;
    bool is_stopping; /* this process was told to stop */
};

enum restart_step { RESTART_POSTPONE, RESTART_STOP, RESTART_AWAIT_END, RESTART_DONE };

enum restart_step member_next_restart_step(struct restart_facts f);

/* ---- a restart of a leader that cannot commit (leader_check.h) ---- */

enum leader_step {
    LEADER_ASK,
    LEADER_WRITE,
    LEADER_ASK_OTHER,
    LEADER_WRITE_AT_OTHER,
    LEADER_ASK_AGAIN,
    LEADER_LEAVE_ALONE,
    LEADER_KILL,
};

enum leader_reply {
    REPLY_OK,
    REPLY_LEADS, /* a status that says so */
    REPLY_TIMEOUT,
    REPLY_FAILED,
};

/* Say whether a check should begin. `servers` includes this one. */
bool member_is_leader_suspect(bool votes, size_t silent_servers, size_t servers);
/* Return the step that follows the reply to a call. */
enum leader_step member_next_leader_step(enum leader_step call, enum leader_reply reply);
