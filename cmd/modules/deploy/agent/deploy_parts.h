/* What the files of a deploy share. deploys.c keeps the list, deploy_steps.c carries out the rules,
 * deploy_report.c talks to the server, deploy_calls.c counts the calls of this host,
 * deploy_sockets.c looks at its sockets, and deploy_routes.c at the routes that need it. */
#pragma once

#include "cmd/agent/state/state.h"
#include "cmd/modules/deploy/agent/deploy_rules.h"
#include "cmd/modules/deploy/agent/deploy_watch.h"
#include "cmd/modules/deploy/agent/deploys.h"
#include "mesh/base/limits.h"
#include "mesh/os/sockdiag.h"
#include "mesh/schema/service_name.h"

#define DEPLOY_TEXT_MAX 512

/* The exchange with the server, and the server's last response. */
struct deploy_report {
    struct fetch *fetch;
    int64_t sent_ms, due_ms;
    bool is_done;    /* a report has been answered, or has failed, in this phase */
    bool is_current; /* the last was answered in the watch, and sent when callers knew */
    unsigned turn;   /* one of the first four of enum deploy_fact; 0: it is queued */
    char host[128], why[DEPLOY_TEXT_MAX];
    uint64_t others, serving; /* instances */
    struct buf cursors;       /* of the others' counts, as JSON */
};

/* The calls of this host to the service in some time. */
struct deploy_calls {
    struct deploy_tally own, others;
    struct deploy_tally baseline, addressed; /* parts of `own` */
    uint64_t waiting, stuck;                 /* of its own, at the end */
    struct deploy_durations durations;
    struct call_counts unchecked; /* as in struct deploy_watch */
};

struct deploy {
    struct deploy *next;
    struct deploys *all;
    struct str id, text; /* owned; `text` is the service as the user has written it */
    struct service_name name;
    struct deploy_state state;
    int64_t max_unavailable, watch_ms;
    int64_t pid, heard_ms;        /* of the command line; pid 0: unknown */
    int64_t lease_ms;             /* how long its client may send no request; 0: the client polls */
    bool is_untold;               /* its client has not yet been told that the command may run */
    char detail[DEPLOY_TEXT_MAX]; /* what it waits for, or why it has failed */
    bool repairs, was_unused, has_command_ended;
    bool is_late;         /* requests were still in progress at the deadline */
    bool was_busy;        /* its check has timed out during the watch */
    bool is_of_0_6;       /* release 0.6.0 has drained the service for this failure */
    bool has_met_server;  /* so callers may have been told to avoid the instance */
    bool needs_no_server; /* its callers use it whether or not a server answers */
    bool has_named_callers;
    unsigned held_ms;
    uint64_t offers_before;       /* uplink.offers_sent at the beginning of the watch */
    int64_t known_ms, counted_ms; /* when callers knew of its return, and the last count; or 0 */
    struct map groups;            /* the names of those that routes need, and that it was in */
    char lost_route[DEPLOY_TEXT_MAX];
    struct deploy_report report;
    struct deploy_watch watch;
    struct deploy_tally during;  /* the calls that ended between the turn and the watch */
    struct deploy_calls pending; /* counted when the last report was sent */
    uint64_t period;             /* the last of the journal that was counted */
    struct map pages; /* the hashes of the pages that the instance served before the deploy */
    uint64_t records[LIMIT_WORKERS]; /* how many of each worker's have been read */
    struct sockdiag sockets;
    struct deploy_listeners {
        struct sockdiag_socket *all; /* owned */
        size_t count, cap;
    } former_listeners, listeners; /* before the command, and at the last look of the watch */
    int64_t command_ms;            /* when it began */
    struct buf warnings;           /* for the command line; each ends with a newline */
};

struct deploys {
    struct agent_state *agent;
    struct health *health;
    struct drains *drains;
    struct deploy *first;
    struct task task;
    struct timer timer;
};

static inline int64_t deploy_now_ms(const struct deploy *d)
{
    return loop_now_ms(d->all->agent->loop);
}

/* deploys.c */
void deploys_save(const struct deploys *all);
bool deploy_names_overlap(const struct service_name *a, const struct service_name *b);
/* Iterate over the instances that a deploy is about. `*i` starts as 0. */
const struct local_service *deploy_each_service(const struct deploy *d, size_t *i);

/* deploy_routes.c. `first` is the first of the server's "groups", or NULL. A group that loses its
 * last instance is described in `lost_route`. */
void deploy_routes_note(struct deploy *d, const struct node *first);   /* before the command */
bool deploy_routes_forbid(struct deploy *d, const struct node *first); /* by the files' labels */
void deploy_routes_check(struct deploy *d, const struct node *first);  /* after the command */

/* deploy_steps.c */
bool deploy_is_abandoned(const struct deploy *d); /* its command line is gone */
/* Hold or release its ports, as its phase requires. Returns true while requests are in progress. */
bool deploy_apply_hold(struct deploy *d);
void deploy_step(struct deploy *d, unsigned events); /* of enum deploy_fact */

/* deploy_report.c */
/* Does it lack calls while a host has not confirmed that it is back? That time is not watched. */
bool deploy_awaits_caller(const struct deploy *d);
void deploy_report_step(struct deploy *d);    /* send a report if one is due */
void deploy_report_restart(struct deploy *d); /* cancel the present one, and make the next due */

/* deploy_calls.c. Count the calls that have ended since the last count, in the last minutes. */
struct deploy_calls deploy_calls_take(struct deploy *d);
/* Count the known pages in the workers' new records. Before the watch, note those pages first. */
void deploy_calls_read_pages(struct deploy *d);

/* deploy_sockets.c. `passed` is the number of recent calls that the agent has passed on. */
void deploy_warn_of_loopback(struct deploy *d, uint64_t passed);
/* Note the listening sockets. Before a watch, warn of what the command has changed. During it,
 * return the facts of a program that has stopped, or 0. */
unsigned deploy_look_at_listeners(struct deploy *d, bool is_new_phase);
