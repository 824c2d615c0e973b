/* The flags that all commands for a change of documents share.
 *
 * Errors:    printed. -1 means success, and any other value is an exit code.
 */
#pragma once

#include "cmd/cli/call.h"
#include "cmd/operation/change_order.h"

/* clang-format off */
#define CHANGE_FLAGS                                                                               \
    {"dry-run", 0, FLAG_SWITCH, NULL, "Print the difference and its effects, and change nothing."},\
    {"message", 'm', FLAG_TEXT, "TEXT", "Message for the history."},                               \
    {"expect-revision", 0, FLAG_TEXT, "N", "Fail if the configuration is not at this revision."},  \
    {"wait", 0, FLAG_SWITCH, NULL, "Return when all hosts concerned have the change."},            \
    {"timeout", 0, FLAG_TEXT, "DURATION", "Give up waiting after this time (default 2m)."},        \
    {"confirm", 0, FLAG_TEXT, "DURATION", "Undo the change unless weft confirm follows in time."}, \
    JSON_FLAG,                                                                                     \
    CALL_SOCKET_FLAG
/* clang-format on */

/* Read --timeout, and leave *ms as it is if that is absent. */
int change_read_timeout(const struct args *a, int64_t *ms);
int change_read_flags(const struct args *a, struct order_options *out);
/* Set the options of a command's order from its flags. */
int order_read_flags(struct order *o);
