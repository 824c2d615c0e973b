/* The file `traffic` in the server's state folder. It has the history with the cursors that belong
 * to it, so that after a restart the agents send exactly what the file lacks.
 *
 * Format:    a protobuf message: the history, a JSON object of the owner's, and a checksum.
 * Errors:    the file is not essential. If it cannot be read, the history begins anew; if it cannot
 *            be written, a note says so.
 * Threads:   the server's loop; another thread writes.
 */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"

struct loop;

struct history_file {
    char *path;
    struct offload *writing;
    struct problem *not_written;
    size_t bytes; /* of the last version */
};

void history_file_init(struct history_file *f, const char *state_dir);
void history_file_done(struct history_file *f);
/* Before the loop runs. Returns NULL if there is no good file. *rest is in the arena. */
struct history *history_file_read(const struct history_file *f, int64_t now_ms, struct arena *a,
                                  struct node **rest);
/* Replace the file, unless a write is still in progress. If `l` is NULL, write synchronously. */
void history_file_write(struct history_file *f, struct loop *l, const struct history *h,
                        struct str rest);
