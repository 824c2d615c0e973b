/* Brings a view up to date, and makes only those pieces of it again that a change has affected.
 *
 * Pieces:    a piece is what a host gets for one reason, such as a Gateway or a subscription. It
 *            has the names that were looked up for it (change_set.h), its resources, and the
 *            further pieces that it wants. A view is the union of all pieces that are wanted.
 * Flow:      view_update_begin(), then view_update_next() until it returns NULL, then
 *            view_update_end(). What is recorded, put or wanted belongs to the piece that was
 *            returned last. Before the first and after the last, it is for this update alone.
 * Rule:      a piece records the name of all that it reads, even if another piece does so too.
 * Threads:   one.
 */
#pragma once

#include "mesh/view/view_cache.h"

struct view_piece_id {
    unsigned kind, index; /* their meaning is up to the caller */
    struct str key;
};

struct view_update {
    struct view *view;
    const struct view_cache *cache;
    struct view_change *change; /* may be NULL */
    struct view_lists former;
    bool keeps; /* whether any piece may be kept */
    struct view_piece *current, *first, *last;
};

/* No piece is kept if `context`, the digest of what they all depend on, has changed. `change` may
 * be NULL; otherwise it is filled for view_send_changes(). */
void view_update_begin(struct view_update *u, struct view *view, const struct view_cache *cache,
                       uint64_t context, struct view_change *change);
void view_update_end(struct view_update *u, struct shared_view *shared);

const struct view_piece_id *view_update_next(struct view_update *u); /* the next one to be made */
void view_update_want(struct view_update *u, struct view_piece_id id);
void view_update_put(struct view_update *u, struct resource *one);
void view_update_forbid(struct view_update *u); /* the current piece must not be kept */
