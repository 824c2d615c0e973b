/* Bounded reads and atomic writes of whole files. Descriptors are CLOEXEC.
 *
 * Threads:   these calls wait for the file system. A loop uses them for small files in weft's own
 *            folders, /etc and /proc. A path that a document names may be on a mount that hangs,
 *            and goes through mesh/os/offload.h or the *_within() calls.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

#define FILE_OPEN_MS 1000

/* Append the file to `out`, whose maximum is the bound: ERR_LIMIT past it. It never waits for
 * another process, so a pipe is ERR_INVALID. */
int file_read(const char *path, struct buf *out, struct err *err);
/* The same for an argument of a command: it may be a pipe, and "-" is the standard input. */
int file_read_input(const char *path, struct buf *out, struct err *err);

/* Makes a descriptor from a path, or returns -1 with errno and `err` set. */
typedef int file_open_fn(const char *path, int flags, mode_t mode, struct err *err);
/* Call `fn` on another thread, and wait FILE_OPEN_MS at most. If it hangs, this call and all further
 * ones in the same folder fail with errno ETIMEDOUT until it has ended; those do not wait. */
int file_call_within(file_open_fn *fn, const char *path, int flags, mode_t mode, struct err *err) MUST_USE;
/* open(2), non-blocking, in that way. */
int file_open_within(const char *path, int flags, mode_t mode, struct err *err) MUST_USE;
/* file_read(), with the file opened in that way. */
int file_read_within(const char *path, struct buf *out, struct err *err);

/* Replace `path` whole: temporary file beside it, fsync, rename, fsync of the folder. The file
 * has `mode` before its first byte is written. */
int file_write(const char *path, struct str contents, mode_t mode, struct err *err);

/* Make the folder and its parents; existing ones are fine, and keep their mode. */
int file_mkdirs(const char *path, mode_t mode, struct err *err);

/* Remove a file, or a folder with all in it. Links are not followed, and an absent path is fine. */
int file_remove_tree(const char *path, struct err *err);

/* Names in a folder that end in one of `suffixes` (NULL-ended array), sorted bytewise, each from
 * malloc, the array too. *count is 0 and *names NULL for an empty folder. */
int file_list(const char *dir, const char *const *suffixes, char ***names, size_t *count,
              struct err *err);
void file_list_free(char **names, size_t count);

/* Both are false if the question has no answer, as behind a folder that may not be searched. Where
 * an optional file is skipped, ask file_is_absent(), so that the read reports such an error. */
bool file_exists(const char *path);
bool file_is_absent(const char *path);
/* Reads a switch of /proc/sys. False if it is 0 or cannot be read. */
bool file_flag_is_on(const char *path);
