/* Reads the server's own status in rounds, and sends what has changed to the receiver.
 *
 * Flow:      the writer sends, and stores what the receiver knows, so that a successor goes on from
 *            there. While there is no writer, the first of the servers that reach each other sends.
 * Errors:    a message is retried after growing pauses, and becomes a problem if that lasts.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/err.h"

struct api;
struct notifier;

/* The hooks `open` and `close` of the module. */
void *notifier_new(struct api *api, struct err *err);
void notifier_free(void *notifier);
/* The receiver has taken a test message, so a retry need not wait. */
void notifier_retry(struct notifier *n);
