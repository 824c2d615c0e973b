/* What an agent knows of an agent that it has replaced, and that still serves its connections.
 *
 * Flow:      the release is asked of the predecessor's program, because earlier releases do not
 *            tell it. The activity comes by the packet "activity", which they ignore.
 * Ownership: handover.c has a struct for each predecessor. It starts zeroed, and must not move
 *            between predecessor_init() and predecessor_done().
 * Threads:   the control thread.
 */
#pragma once

#include <sys/types.h>

#include "mesh/os/offload.h"

#define PREDECESSOR_REPLY_MS 200 /* then one that has never replied counts as idle */

struct predecessor {
    pid_t pid;        /* 0: unknown */
    char release[32]; /* empty: unknown */
    struct offload *asking;
    int64_t reply_due_ms; /* 0: its activity was never asked for */
    bool has_replied;
    unsigned activity;
};

/* `fd` is the connection to it. */
void predecessor_init(struct predecessor *p, struct loop *l, int fd);
void predecessor_done(struct predecessor *p);

/* Return its set of enum activity by its last reply. The caller has just asked for the next. */
unsigned predecessor_activity(struct predecessor *p, int64_t now_ms);
void predecessor_read_activity(struct predecessor *p, struct str text);
