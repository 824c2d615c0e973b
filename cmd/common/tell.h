/* Whom an operation works for: the person who has typed a command (cmd/cli/call.h), or the client
 * of a request to the server (cmd/server/api/dispatch/operation.h). The operation calls the API
 * with that user's rights (call.h), and tells that user its messages.
 *
 * Threads:   the functions are called on the thread of the command or operation, and may block.
 */
#pragma once

#include "cmd/common/exit_code.h"
#include "mesh/base/buf.h"

struct call;

enum tell_kind {
    TELL_ERROR,
    TELL_DETAIL, /* an item that belongs to the next error */
    TELL_WARNING,
    TELL_NOTE,
    TELL_FACT,  /* like a note, but printed without that word */
    TELL_RESULT /* on standard output, unless that has JSON */
};

struct api_user {
    void (*prepare)(struct call *c); /* choose the server of a new call; may be NULL */
    /* Make a request, and set `status` and `body` of the call. */
    int (*send)(struct call *c, const char *method, struct str path, const char *accept,
                const char *type, struct str body, struct err *err);
    void (*refused)(const struct call *c);               /* its response is an error */
    bool (*pause)(const struct api_user *u, int64_t ms); /* false: the user has left */
    void (*tell)(const struct api_user *u, enum tell_kind kind, struct str text);
    void (*retry)(const struct api_user *u); /* the work starts again, so all told is void */
    void (*progress)(struct str line);       /* NULL: the user sees nothing before the end */
};

/* The text has no final newline. */
void tell(const struct api_user *user, enum tell_kind kind, const char *fmt, ...) PRINTF_LIKE(3, 4);
/* Tell an error, and return `code`. */
int tell_error(const struct api_user *user, int code, const char *fmt, ...) PRINTF_LIKE(3, 4);
/* Tell an error, and return the exit code that fits its kind. */
int tell_failure(const struct api_user *user, const struct err *err);
/* Show a line on a terminal until the next message. Empty: remove it. */
void tell_progress(const struct api_user *user, struct str line);

/* Append a text of somebody else, with what a terminal would act on as \xNN. */
void tell_escape(struct buf *out, struct str s);
