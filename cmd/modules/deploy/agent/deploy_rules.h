/* The phases of a deploy, and the rules by which it passes from one to the next.
 *
 * Flow:      deploy_steps.c collects the facts, and carries out what each phase requires.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/base.h"

enum deploy_phase {
    DEPLOY_WAITING,    /* waiting for its turn */
    DEPLOY_TELLING,    /* telling callers to use other instances */
    DEPLOY_FINISHING,  /* finishing the requests in progress */
    DEPLOY_RUNNING,    /* running the command */
    DEPLOY_STARTING,   /* waiting until the instance is healthy */
    DEPLOY_WATCHING,   /* watching its health and its calls */
    DEPLOY_CONFIRMING, /* confirming that it still serves, and that callers know */
    DEPLOY_RECOVERING, /* it has failed, but is not known to be healthy */
    DEPLOY_FAILED,
    DEPLOY_ENDED,
    DEPLOY_PHASES
};

extern const struct deploy_phase_row {
    const char *name;
    const char *shown; /* to the command line */
    const char *turn;  /* reported to the server */
    bool holds;        /* calls wait in the agent, until the timeout */
    bool is_aside;     /* the instance is a last resort */
} deploy_phases[DEPLOY_PHASES];

enum deploy_fact {
    DEPLOY_GRANTED = 1 << 0, /* it has a turn, or needs none */
    DEPLOY_BLOCKED = 1 << 1, /* by instances that are down */
    DEPLOY_STOPPED = 1 << 2, /* by the failure of another instance, or by a route */
    DEPLOY_NO_SERVER = 1 << 3,
    DEPLOY_ALONE = 1 << 4,     /* no other host is known to have the service */
    DEPLOY_TOLD = 1 << 5,      /* callers have the last registration, or no server can tell them */
    DEPLOY_QUIET = 1 << 6,     /* no request or stream is in progress */
    DEPLOY_ABANDONED = 1 << 7, /* by its command line */
    DEPLOY_REPAIRS = 1 << 8,   /* it replaced a deploy whose version had not passed */
    DEPLOY_HEALTHY = 1 << 9,
    DEPLOY_DOWN = 1 << 10,     /* with neither this nor DEPLOY_HEALTHY, its health is not known */
    DEPLOY_STANDBY = 1 << 11,  /* with DEPLOY_HEALTHY: it lacks its role */
    DEPLOY_RELIEVED = 1 << 12, /* another instance serves, or this one did not before */
    DEPLOY_FORMER_ENDED = 1 << 13, /* the program from before the command has exited */
    DEPLOY_CALLS_GOOD = 1 << 14,
    DEPLOY_CALLS_BAD = 1 << 15,
    DEPLOY_UNSEEN = 1 << 16, /* for too long, no server has said that callers use the instance */
    /* These are events, and are passed once. */
    DEPLOY_COMMAND_ENDED = 1 << 17,
    DEPLOY_COMMAND_FAILED = 1 << 18,
    DEPLOY_REPLACED = 1 << 19, /* by a later deploy of the instance */
    DEPLOY_DISMISSED = 1 << 20 /* by `weft undrain`, or by the removal of the instance */
};

struct deploy_state {
    enum deploy_phase phase;
    int exit_code;    /* the first that a rule has given */
    int64_t since_ms; /* of the phase, or of the server's present answer while it waits */
    int64_t deadline_ms, timeout_ms;
    int64_t hold_end_ms; /* at the timeout, which counts from the start of the command */
};

bool deploy_holds(const struct deploy_state *s, int64_t now_ms);
/* Apply the first rule that holds, and return its number from 1. Returns 0 if none does. */
unsigned deploy_rules_apply(struct deploy_state *s, unsigned facts, int64_t now_ms);
extern const unsigned deploy_rule_count;
