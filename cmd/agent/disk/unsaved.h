/* Files of the state folder that the disk did not take. They are kept in memory, are read in place
 * of the older ones on the disk, and pass to the next agent at a restart.
 *
 * A copy counts only while the file on the disk is the one that it was to replace, so whoever
 * writes that file later, such as `weft join`, need not know of it.
 *
 * Flow:      state_file.c and certs.c write and read; handover.c passes the copies on.
 * Ownership: struct state_dir has one. Copies are wiped when they are dropped.
 * Threads:   the control thread.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/map.h"

struct unsaved {
    const char *folder; /* every path begins with it and a slash */
    struct map files;   /* by the rest of the path */
};

void unsaved_init(struct unsaved *u, const char *folder);
void unsaved_done(struct unsaved *u);

void unsaved_keep(struct unsaved *u, const char *path, struct str text, mode_t mode);
void unsaved_forget(struct unsaved *u, const char *path);
bool unsaved_has(const struct unsaved *u, const char *path);

/* These are the functions of mesh/os/file.h, with the copies. A failed write keeps one. */
int unsaved_write(struct unsaved *u, const char *path, struct str text, mode_t mode,
                  struct err *err);
int unsaved_read(const struct unsaved *u, const char *path, struct buf *out, struct err *err);
bool unsaved_is_absent(const struct unsaved *u, const char *path);

/* Write the copies to the disk, as far as it takes them. */
void unsaved_flush(struct unsaved *u);
/* `saved` has copies of files that are on the disk. Keep those in `u` whose file has been changed
 * or deleted since. */
void unsaved_keep_lost(struct unsaved *u, const struct unsaved *saved);
/* Let the copies stand for the files as these are now. */
void unsaved_renew(struct unsaved *saved);

/* Put all copies into a file in memory, which the caller closes. *fd is -1 if there are none. */
int unsaved_export(const struct unsaved *u, int *fd, struct err *err) MUST_USE;
/* Replace the copies by those of such a file, or by none if `fd` is -1. */
int unsaved_import(struct unsaved *u, int fd, struct err *err) MUST_USE;
