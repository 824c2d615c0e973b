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
    struct resource **items;
    size_t count, cap;
};

/* These three return a new reference: to `before` if the resources are unchanged. `before` may be
 * NULL in shared_view_new(). */
struct shared_view *shared_view_new(const struct resource_list *all, struct shared_view *before);
/* Copy `before`, with the resources under `keys` taken from `now` or deleted. This sorts `keys`. */
struct shared_view *shared_view_replace(struct shared_view *before, struct str *keys, size_t count,
                                        const struct resources *now);
struct shared_view *shared_view_ref(struct shared_view *s);
void shared_view_unref(struct shared_view *s); /* NULL is fine */
/* Drop a reference and the cached messages, because no further agent will move to this view. */
void shared_view_retire(struct shared_view *s);
bool shared_view_has(const struct shared_view *s, struct str key);

struct view_item {
    struct resource *resource;
    uint64_t round; /* of the last update that wanted it */
};

/* What the last update has looked up, put and wanted, piece after piece. */
struct view_lists {
    struct view_names names;
    struct view_item **items;
    struct view_piece **wanted;
    size_t item_count, item_cap, wanted_count, wanted_cap;
};

struct view {
    struct shared_view *shared; /* NULL: nothing */
    struct map own;             /* key -> struct view_item *; none is among the shared ones */
    struct resource_sum own_sum;
    /* The rest is of view_update.c. */
    struct view_lists lists;
    struct map pieces;
    uint64_t context, round;
    uint32_t updated_at; /* by view_cache.changes */
};

/* What an update has done to a view. It holds references. */
struct view_change {
    struct shared_view *from;        /* NULL: nothing */
    struct resource_list gone, come; /* of the agent's own */
};

void view_lists_done(struct view_lists *l);
void view_forget_pieces(struct view *v);
void view_done(struct view *v); /* leaves it zeroed, which is the empty view */
void view_list(const struct view *v, struct resources *out); /* adds all to `out` */
void view_sum(const struct view *v, struct resource_sum *out);

/* Call `send` with the framed "changes" messages that lead to `to`, and release `change`. Returns
 * false if there are none. Large changes of the shared list are compressed. */
typedef void view_send_fn(void *arg, struct str frames);
bool view_send_changes(struct view_change *change, const struct view *to, view_send_fn *send,
                       void *arg);

/* The same for an agent of which only a sketch is known. `theirs` is used up. `frames` gets the
 * resources that the agent lacks, and in `out` remain those that it must drop first. Returns false,
 * with nothing to release, if the two differ too much. */
bool view_reconcile(const struct view *to, struct sketch *theirs, struct sketch_difference *out,
                    struct buf *frames) MUST_USE;
