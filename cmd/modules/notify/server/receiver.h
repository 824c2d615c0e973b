/* Where notifications go: the row of the settings, and a request to one of its URLs.
 *
 * Ownership: texts live in the caller's arena.
 * Errors:    they name the host and port of a URL at most, because the rest is a secret.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/notify/server/message.h"
#include "proxy/rpc/fetch.h"

#define RECEIVER_ROW "/secret/notify"
#define ALERTS_ROW   "/notify/alerts" /* what the receiver knows */

#define RECEIVER_WAIT_MS 300000 /* by default */
/* Limit (Telemetry): Time for a receiver to answer a notification.
 * If exceeded: It is sent again. */
#define RECEIVER_TIMEOUT_MS 15000

struct ledger_audit;
struct store;

struct receiver {
    struct str url;           /* empty: notifications are off */
    struct str heartbeat_url; /* empty: there is none */
    enum message_format format;
    int64_t wait_ms;
};

int receiver_read(struct store *s, struct arena *a, struct receiver *out, struct err *err) MUST_USE;
/* `is_new`: forget what the receiver was told. */
int receiver_write(struct store *s, const struct receiver *r, bool is_new,
                   const struct ledger_audit *audit, struct err *err) MUST_USE;
bool receiver_parse_format(struct str name, enum message_format *out) MUST_USE;

/* Check a URL, and give the part of it that is no secret: HOST:PORT. */
int receiver_check_url(struct str url, struct arena *a, struct str *name, struct err *err);
/* Returns NULL, and never calls `done`, if the request cannot be made. `is_sent` is as in
 * struct fetch_request. */
struct fetch *receiver_post(struct loop *l, struct str url, enum message_format format,
                            struct str body, bool *is_sent, fetch_fn *done, void *arg,
                            struct err *err);
/* Judge the arguments of `done`. */
int receiver_check_answer(const struct fetch_answer *answer, const struct err *failure,
                          struct err *err) MUST_USE;
