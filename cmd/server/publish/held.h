/* The view of the catalog that an agent should have, and the messages that update it to the next
 * view.
 *
 * Flow:      session_push.c updates the view, sends the difference, and commits.
 * Ownership: held_done frees it. Texts are shared by all agents (mesh/view/view_cache.h).
 */
#pragma once

#include "mesh/view/view_cache.h"

struct io;
struct publish;
struct viewer;

struct held {
    struct view view;
    char sum[RESOURCE_SUM_HEX]; /* empty until held_sum */
};

void held_done(struct held *h); /* leaves it zeroed, which is the empty view */
/* Bring it up to date, and send the changes to `io` unless that is NULL. Returns true if it has
 * sent any. */
bool held_update(struct held *h, struct publish *p, const struct viewer *v, struct io *io);
/* The checksum by which both ends compare their views. */
const char *held_sum(struct held *h);
