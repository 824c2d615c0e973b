/* Sending a change of documents, for all commands and operations that make one.
 *
 * Flow:      order_init, fill `path`, order_set_options, fill `body`, order_send, order_done.
 * Errors:    told (tell.h). Except for order_send, -1 means success, and any other
 *            value is an exit code.
 */
#pragma once

#include "cmd/common/call.h"

#define FILES_TYPE "application/vnd.weft.files+json"

/* What all changes may ask for. A text is NULL if it is not given. */
struct order_options {
    bool is_dry_run, prunes, takes_over;
    const char *message, *expect_revision, *confirm, *owner;
    int64_t wait_ms; /* for the hosts; 0: do not wait */
};

/* A request for a change. */
struct order {
    struct call call;
    const char *method, *type;
    struct buf path, body;
    struct order_options options;
    bool is_of_part; /* others may change the rest of its documents meanwhile */
};

void order_init(struct order *o, const struct api_user *user, const char *method);
int order_done(struct order *o, int code); /* returns `code` */
/* Check the options, and add those for the server to the path. */
int order_set_options(struct order *o, const struct order_options *options);
int order_ask(struct order *o);
/* Ask for the difference and the effects too. The path must have the parameter dryRun. */
int order_ask_dry_run(struct order *o);
typedef void order_show_fn(const struct order *o); /* the response is in its call */
/* Send the change, show its result, and wait. Returns an exit code. */
int order_send(struct order *o, order_show_fn *show);
