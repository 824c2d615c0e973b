/* The body of a notification: a text for chat rooms, or else the JSON of Alertmanager.
 *
 * Source:  Slack's incoming webhooks; version 4 of the webhook of Prometheus Alertmanager.
 * Threads: any; the functions are pure.
 */
#pragma once

#include "cmd/modules/notify/server/alerts.h"

/* Write the alerts that have `news`. */
struct str message_of_alerts(const struct alerts *all, bool is_text, struct arena *a);
/* Write a message that reports no fault, such as a test. */
struct str message_of_info(struct str name, struct str summary, const char *mesh, struct str time,
                           bool is_text, struct arena *a);
