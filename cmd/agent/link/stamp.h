/* The stamp of the newest revision that this agent has accepted (docs/development/protocol.md). By
 * it a server finds out that its database lacks that revision. The text is opaque to the agent.
 * With several servers, the place of its configuration in their store is kept too, and so are the
 * epochs that the agent has left.
 *
 * A host may join a mesh that it does not recognize, even while its agent runs. The join then
 * changes the host's mark, and a stamp with another mark counts only where its signature is valid.
 *
 * Threads: the control thread.
 */
#pragma once

#include "mesh/base/str.h"

struct state_dir;

struct stamp {
    struct state_dir *files;
    struct str text;  /* owned; empty if there is none */
    struct str epoch; /* owned; of `store_seq` */
    uint64_t store_seq;
    struct str left;            /* owned; epochs, the latest first, each followed by a comma */
    struct str mark, host_mark; /* owned; of `text`, and of the host when the agent started */
    bool is_unsaved;
    bool is_followed; /* since the start, a server that was not behind has welcomed the agent */
    bool has_stopped; /* it has announced its stop, and no such server has welcomed it since */
};

void stamp_load(struct stamp *s, struct state_dir *files);
void stamp_done(struct stamp *s);
/* May it be that of another mesh? */
bool stamp_is_foreign(const struct stamp *s);
/* Replace the stamp, and save it if it has changed. */
void stamp_set(struct stamp *s, struct str text);
/* The same, together with the place in the store; 0 if the server names none. */
void stamp_set_with_seq(struct stamp *s, struct str text, struct str epoch, uint64_t store_seq);
/* The place in the store of that epoch; 0 if it is not known. */
uint64_t stamp_store_seq(const struct stamp *s, struct str epoch);
/* Note that a configuration of another epoch has replaced one of this epoch. */
void stamp_retire_epoch(struct stamp *s, struct str epoch);
bool stamp_is_retired_epoch(const struct stamp *s, struct str epoch);
/* Set `has_stopped`, and save it if it has changed. */
void stamp_set_stopped(struct stamp *s, bool has_stopped);
/* For a host that joins: forget all that the state folder has but the stamp, because the host may
 * be returning to an epoch that it has left. `new_mark` is empty if the mesh is the same. */
void stamp_reset(const char *state_dir, struct str new_mark);
/* Repeat a save that has failed. */
void stamp_retry(struct stamp *s);
