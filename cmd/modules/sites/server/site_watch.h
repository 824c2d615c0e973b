/* The server's watch over a change of a site that has worked, in case its author goes away.
 *
 * Flow:      weft publish, or the operation for PUT /v1/sites/{site}, applies the documents with
 *            the parameter `watch`. It then checks the site itself, and confirms the revision or
 *            undoes it. If it has not after a few seconds, the server takes the same steps, with
 *            the author's rights. An undo is only made while the site is as the change left it, so
 *            both may try.
 * Errors:    they are logged. A watch ends with its server; weft status then names a site that is
 *            down, with the revision before its last change (site_problems.c).
 * Threads:   the server's loop; the watch is an operation (operation.h).
 */
#pragma once

#include "cmd/server/api/call/api_call.h"

struct change;
struct change_result;

struct site_watch {
    const struct node *site; /* its item of /v1/sites before the change; NULL: nothing is watched */
    int64_t timeout_ms;
};

/* Read the parameter, after the change has its other options. */
int site_watch_read(struct api_call *c, struct change *x, struct site_watch *out,
                    struct err *err) MUST_USE;
/* For a change that is done. */
void site_watch_start(struct api_call *c, const struct site_watch *w,
                      const struct change_result *r);
