/* The view of the catalog that an agent should have, and the messages that update it to the next
 * view.
 *
 * Flow:      session_push.c makes the current view, sends the difference, and commits.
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

void held_init(struct held *h);
void held_done(struct held *h);
void held_make(struct held *h, struct publish *p, const struct viewer *v); /* `h` is empty */
/* The checksum by which both ends compare their views. */
const char *held_sum(struct held *h);

/* Send the changes that turn `from` into `to`. Returns true if there were any. */
bool held_send(const struct held *from, const struct held *to, struct io *io);
