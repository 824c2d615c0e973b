/* When latest.backup is due: which rows of the store count as a change, and how often it is made.
 *
 * Flow:      daily_backup.c watches the store, and asks these functions.
 * Threads:   pure.
 * Units:     *_ms milliseconds.
 */
#pragma once

#include "cmd/server/upkeep/backup_folder.h"

#define LATEST_GAP_SHORT_MS 10000
#define LATEST_GAP_LONG_MS  30000
#define LATEST_ROUND_MS     24000 /* in which each of several servers has a turn */

/* Does a write of this row need a backup? Not if a mesh writes it by itself all the time. */
bool latest_backup_follows(struct str key);

/* `changed_seq` is that of the last write that needs a backup. */
enum backup_step latest_backup_due(const struct backup_state *s, const struct backup_point *now,
                                   int64_t changed_seq, const char *command);

/* The time from the end of one, which took `took_ms`, to the next. */
int64_t latest_backup_gap_ms(int64_t took_ms);

/* The time until the turn of the server `index` of `count`; 0 if it may begin now. Servers take
 * turns, because their commands may write to one file. */
int64_t latest_backup_wait_ms(size_t index, size_t count, int64_t wall_ms);
