/* The body of a notification.
 *
 * Source:  version 4 of the webhook of Prometheus Alertmanager; Slack's incoming webhooks.
 * Threads: any; the functions are pure.
 */
#pragma once

#include "cmd/modules/notify/server/alerts.h"

/* Limit (Telemetry): Size of a notification for a chat room, apart from its first cause.
 * If exceeded: Further causes are only counted. */
#define MESSAGE_TEXT_MAX 1900u

enum message_format { MESSAGE_ALERTMANAGER, MESSAGE_SLACK, MESSAGE_TEXT, MESSAGE_FORMATS };

extern const char *const message_format_names[MESSAGE_FORMATS];

struct message {
    enum message_format format;
    struct str mesh; /* its trust domain */
};

/* Write the alerts that have `sending`. */
void message_write(const struct message *m, const struct alerts *all, struct buf *out);
/* Write a message that reports no fault, such as a test. */
void message_write_info(const struct message *m, struct str name, struct str summary,
                        int64_t wall_ms, struct buf *out);
