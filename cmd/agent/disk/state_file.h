/* The JSON files in the agent's state folder.
 *
 * Errors:    an absent file is no error. A file that is unreadable or damaged counts as absent, and
 *            one that cannot be written is kept in memory (unsaved.h). Either failure is logged
 *            once, with its consequence, and is in `weft status` until the file is saved.
 * Outdated:  while the disk lacks something that refuses callers, the folder has the sticky bit,
 *            which takes no room on a full disk. After a boot, the guard and the agent then close
 *            the ports of all services (guard.h, cache.h).
 * Secrets:   files have mode 0600, and no message quotes their contents.
 * Threads:   the control thread.
 */
#pragma once

#include <limits.h>

#include "cmd/agent/disk/unsaved.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/format/node.h"

struct problems;
struct state_dir;

struct state_file {
    const char *name;  /* relative to the state folder */
    const char *group; /* files whose names vary share one note under this key; NULL: `name` */
    size_t max_bytes;
    const char *if_unusable; /* the consequence of a failed load, as a clause */
    const char *if_unsaved;  /* the consequence of a failed save */
    bool is_array;           /* otherwise the file holds an object */
    bool is_critical;        /* failures are errors in the log, and a failed save is a problem */
    bool guards;             /* a failed save makes the folder outdated */
    bool is_restored;        /* it is saved again if somebody else changes or deletes it */
    bool ignores_memory;     /* a load reads what the disk has */
    bool makes_folder;       /* a save creates the file's folder */
};

struct state_json {
    const struct node *root; /* NULL: the file is absent or unusable */
    struct buf text;
    struct arena arena;
};

struct state_dir *state_dir_new(const char *path);
void state_dir_free(struct state_dir *d);
struct unsaved *state_dir_unsaved(struct state_dir *d);
/* Report each file whose last load or save failed. */
void state_dir_problems(const struct state_dir *d, struct problems *p);
/* Write what is kept in memory, as far as the disk takes it. Once it has all, the folder is no
 * longer outdated. */
void state_dir_flush(struct state_dir *d);
void state_dir_set_outdated(struct state_dir *d);
bool state_dir_is_outdated(const struct state_dir *d);

/* Write the path of a file to `out`, and return `out`. */
const char *state_file_path(const struct state_dir *d, const char *name, char out[PATH_MAX]);

/* Read and parse a file, and return out->root. The caller releases `out` in every case. */
const struct node *state_file_load(struct state_dir *d, const struct state_file *f,
                                   struct state_json *out);
/* Wipe the text and release the nodes. */
void state_json_done(struct state_json *j);

/* Replace a file atomically. Fails if `text` has overflowed or exceeds max_bytes. The failure is
 * reported already. With `err`, the caller undoes its change; with NULL, the change stands and the
 * text is kept in memory. */
int state_file_save(struct state_dir *d, const struct state_file *f, const struct buf *text,
                    struct err *err);
/* Keep the text in memory only, because the disk lacks a file that must precede it. */
void state_file_keep(struct state_dir *d, const char *name, const struct buf *text);
/* A failure is ignored. */
void state_file_remove(struct state_dir *d, const char *name);
/* Replace the last bytes of a file, `end`, by `text`, which is longer. Returns false, and reports
 * nothing, if that fails or the file does not have `size` bytes and this end; the caller then saves
 * it whole. A crash can damage only the end of the file. */
bool state_file_extend(const struct state_dir *d, const struct state_file *f, size_t size,
                       struct str end, struct str text);
/* Like state_file_save(), but do not write a file that has these contents already. */
int state_file_update(struct state_dir *d, const struct state_file *f, const struct buf *text,
                      struct err *err);
