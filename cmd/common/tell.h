/* The messages of code that both a command and the server's API run. They are printed, or go into
 * the response (api_user.h).
 *
 * Threads:   the thread of the command or operation.
 */
#pragma once

#include "cmd/common/api_user.h"
#include "cmd/common/exit_code.h"
#include "mesh/base/buf.h"

/* The text has no final newline. */
void tell(const struct api_user *user, enum tell_kind kind, const char *fmt, ...) PRINTF_LIKE(3, 4);
/* Tell an error, and return `code`. */
int tell_error(const struct api_user *user, int code, const char *fmt, ...) PRINTF_LIKE(3, 4);
/* Tell an error, and return the exit code that fits its kind. */
int tell_failure(const struct api_user *user, const struct err *err);
/* Say that the work starts again, so that the messages up to here are void. */
void tell_retry(const struct api_user *user);
/* Show a line on a terminal until the next message. Empty: remove it. */
void tell_progress(const struct api_user *user, struct str line);

/* Append a text of somebody else, with what a terminal would act on as \xNN. */
void tell_escape(struct buf *out, struct str s);
