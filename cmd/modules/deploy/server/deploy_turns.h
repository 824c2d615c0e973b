/* Decides which instances of a service may be deployed now. An instance counts against
 * --max-unavailable if it is in a deploy, unhealthy, drained, or on a disconnected host.
 * A standby does not count, nor does a drained instance beside another one on its host.
 *
 * Flow:      an agent reports the state of its deploy to the writer, again and again. Waiting
 *            deploys get their turns in the order of their first reports. A failure stops all that
 *            wait, and those that come later, for as long as its agent reports it.
 * Storage:   a turn is stored before it is granted, so that a new writer knows it. Forced deploys
 *            need no grant, so that writer also gives the agents time to report to it.
 * Threads:   the server's loop. The functions read no clock.
 */
#pragma once

#include "mesh/base/arena.h"

/* Limit (Servers): Time for which a host keeps its turn to deploy without renewing it.
 * If exceeded: The turn ends, and an instance that is out of use counts as down. */
#define DEPLOY_LEASE_MS   20000
#define DEPLOY_RENEWAL_MS 7000 /* for an agent to give up a report, and to send the next */
#define DEPLOY_GRACE_MS   3000 /* of a new writer */
/* A new deploy is stopped by an earlier failure only after this time. If all hosts were given a
 * corrected build at once, the one that failed has begun by then. */
#define DEPLOY_REPAIR_MS 5000

enum turn_state { TURN_WAITING, TURN_ACTIVE, TURN_FAILED, TURN_ENDED, TURN_STATES };

struct turn_report {
    struct str service; /* NAMESPACE/NAME */
    struct str host_id, host;
    struct str instance; /* empty: all of the host */
    struct str id;       /* of this run of the command */
    enum turn_state state;
    size_t max_unavailable;
};

struct turn_instance {
    struct str host_id, host, instance;
    struct str down; /* why callers do not use it; empty: they do */
    bool is_spare;   /* it is drained, and another on its host is not: it does not count as down */
};

enum turn_verdict { TURN_GRANTED, TURN_QUEUED, TURN_BLOCKED, TURN_STOPPED };

struct turn_answer {
    enum turn_verdict verdict;
    struct str host; /* that deploys, is down, or has failed; may be empty for TURN_QUEUED */
    struct str why;  /* it is down */
    size_t ahead;    /* deploys that have waited longer */
};

struct deploy_turns *deploy_turns_new(int64_t now_ms);
void deploy_turns_free(struct deploy_turns *t); /* NULL is fine */
/* This server has become the writer. */
void deploy_turns_restart(struct deploy_turns *t, int64_t now_ms);
/* Return the turns that were granted as JSON, or an empty text if there are none. */
struct str deploy_turns_format(const struct deploy_turns *t, struct arena *a);
/* Take over the turns of such a text. Only the first call after a restart has an effect. */
void deploy_turns_restore(struct deploy_turns *t, struct str text, struct arena *a);

/* Record a report. `instances` are all of the service. The texts of the answer are valid until the
 * next call. */
struct turn_answer deploy_turns_report(struct deploy_turns *t, const struct turn_report *r,
                                       const struct turn_instance *instances, size_t count,
                                       int64_t now_ms);
/* Does the instance have a turn, or has its deploy failed? */
bool deploy_turns_cover(const struct deploy_turns *t, struct str service,
                        const struct turn_instance *x);
bool turn_report_covers(const struct turn_report *r, const struct turn_instance *x);
