/* The resources of one agent, as a shared list and a few of its own, and the messages that lead
 * from one view to the next.
 *
 * Flow:      view.c fills a view. Changes to the shared list are encoded for the first agent that
 *            needs them, and reused for the others.
 * Ownership: shared views are reference-counted, and hold references to their resources.
 * Threads:   one.
 */
#pragma once

#include "mesh/catalog/resource_sum.h"
#include "mesh/view/change_set.h"

struct sketch;
struct sketch_difference;

#define SHARED_STEPS 4 /* enough, because each agent has at most one push in flight */

/* The messages for agents that hold another shared view, or none. */
struct shared_step {
    bool is_known;
    struct resource_sum from;
    struct buf frames;
};

/* Sorted by key; the items never change. */
struct shared_view {
    unsigned refs;
    struct resource_sum sum;
    struct shared_step steps[SHARED_STEPS];
    unsigned next_step;     /* to be overwritten */
    struct shared_ids *ids; /* made when an agent first presents a sketch */
    size_t count;
    struct resource *items[];
};

/* In the order in which they were put there, each once. */
struct resource_list {
    struct resource **items; /* borrowed */
    size_t count, cap;
};

/* These three return a new reference: to `before` if the resources are unchanged. `before` may be
 * NULL in shared_view_new(). */
struct shared_view *shared_view_new(const struct resource_list *all, struct shared_view *before);
/* Copy `before`, with the resources under `keys` taken from `now` or deleted. This sorts `keys`. */
struct shared_view *shared_view_replace(struct shared_view *before, struct str *keys, size_t count,
                                        const struct resources *now);
struct shared_view *shared_view_ref(struct shared_view *s);
/* Drop a reference and the cached messages, because no further agent will move to this view. */
void shared_view_retire(struct shared_view *s);
bool shared_view_has(const struct shared_view *s, struct str key);

struct view {
    struct view_names names;    /* what it was made from */
    struct shared_view *shared; /* NULL: nothing */
    struct resources own;       /* none of them is among the shared ones */
};

void view_init(struct view *v);
void view_done(struct view *v);
void view_list(const struct view *v, struct resources *out); /* adds all to `out` */
void view_sum(const struct view *v, struct resource_sum *out);

/* Call `send` with the framed "changes" messages that turn `from` into `to`. Returns false if the
 * views are equal. Large changes of the shared list are compressed. */
typedef void view_send_fn(void *arg, struct str frames);
bool view_send_changes(const struct view *from, const struct view *to, view_send_fn *send,
                       void *arg);

/* The same for an agent of which only a sketch is known. `theirs` is used up. `frames` gets the
 * resources that the agent lacks, and in `out` remain those that it must drop first. Returns false,
 * with nothing to release, if the two differ too much. */
bool view_reconcile(const struct view *to, struct sketch *theirs, struct sketch_difference *out,
                    struct buf *frames) MUST_USE;
