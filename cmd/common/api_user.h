/* Whom an operation works for: the person who has typed a command (cmd/cli/call.h), or the client
 * of a request to the server (cmd/server/api/dispatch/operation.h). The operation calls the API
 * with that user's rights (call.h), and its messages go to that user (tell.h).
 *
 * Threads:   the functions are called on the thread of the command or operation, and may block.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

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
    void (*retry)(const struct api_user *u); /* all that was told is void */
    void (*progress)(struct str line);       /* NULL: the user sees nothing before the end */
};
