/* What an agent knows of an agent that it has replaced, and that still serves its connections.
 *
 * Flow:      the release and the activity come by the packets "version" and "activity".
 * Ownership: handover.c has a struct for each predecessor. It starts zeroed.
 * Threads:   the control thread.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/str.h"

#define PREDECESSOR_REPLY_MS 200 /* then one that has never replied counts as idle */

struct predecessor {
    pid_t pid;            /* 0: unknown */
    char release[32];     /* empty: it has not told */
    int64_t reply_due_ms; /* 0: its activity was never asked for */
    bool has_replied;
    unsigned activity;
};

/* `fd` is the connection to it. */
void predecessor_init(struct predecessor *p, int fd);
void predecessor_read_release(struct predecessor *p, struct str text);

/* Return its set of enum activity by its last reply. The caller has just asked for the next. */
unsigned predecessor_activity(struct predecessor *p, int64_t now_ms);
void predecessor_read_activity(struct predecessor *p, struct str text);
