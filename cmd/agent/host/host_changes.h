/* The changes of the host that its loop (agent_loop.c) has yet to act on. Whoever causes or notices
 * one notes it here, and so need not know the loop.
 *
 * Threads: the control thread.
 */
#pragma once

#include "mesh/os/loop.h"

struct host_changes {
    uint64_t generation;
    unsigned stale;    /* enum host_fact */
    struct timer soon; /* wakes the loop */
    bool is_followed;  /* otherwise only the firewall is, for open connections */
};

/* Begin a generation: something has changed that has yet to settle. */
void host_changes_unsettle(struct host_changes *c);
/* Have the loop act soon on these facts, a set of enum host_fact. */
void host_changes_mark(struct host_changes *c, unsigned facts);
/* Return the marked facts, and clear them. */
unsigned host_changes_take(struct host_changes *c);
