/* Work in the background that changes the store, and therefore runs on the writer alone. A single
 * server is always the writer.
 *
 * Flow:      a part adds its job when it is made. A job starts when this server becomes the writer,
 *            and stops when it ceases to be. It starts from what the store holds, because another
 *            server may have done the work in between. Jobs start in the order in which they were
 *            added, and stop in the opposite order.
 * Ownership: a job is embedded in its part, which removes it before it goes away.
 * Threads:   the server's loop. A job may commit when it starts, but not when it stops.
 */
#pragma once

#include "mesh/base/base.h"

struct job {
    void (*start)(void *arg);
    void (*stop)(void *arg); /* NULL: there is nothing to stop */
    void *arg;
    bool is_running; /* true during `start`, false during `stop` */
    /* private */
    struct job *next;
};

/* It starts zeroed, as that of the writer. */
struct jobs {
    struct job *first;
    bool is_follower;
};

void jobs_add(struct jobs *all, struct job *job); /* on the writer, it starts before this returns */
void jobs_remove(struct jobs *all, struct job *job); /* stops it; harmless if it was not added */
void jobs_set_writer(struct jobs *all, bool is_writer);
