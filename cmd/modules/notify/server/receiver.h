/* Where notifications go: the row of the settings, and a request to one of its URLs.
 *
 * Ownership: texts live in the caller's arena.
 * Errors:    they name the host and port of a URL at most, because the rest is a secret.
 * Threads:   the server's loop.
 */
#pragma once

#include "proxy/rpc/fetch.h"

#define RECEIVER_ROW "/secret/notify"
#define ALERTS_ROW   "/notify/alerts" /* what the receiver knows */

struct store;

struct receiver {
    struct str url;       /* empty: notifications are off */
    struct str heartbeat; /* a URL; empty: there is none */
    struct str format;
    int64_t wait_ms;
};

/* Without a row, and after an error, `out` has the defaults. */
int receiver_read(struct store *s, struct arena *a, struct receiver *out, struct err *err);
bool receiver_takes_text(const struct receiver *r);
/* Check a URL, and give the part of it that is no secret: HOST[:PORT]. */
int receiver_check_url(struct str url, struct str *name, struct err *err) MUST_USE;

/* A request. `done` is called once, possibly by delivery_start, unless the fetch is cancelled. Its
 * `err` is NULL if the receiver has taken the message. */
struct delivery {
    void (*done)(struct delivery *d, const struct err *err);
    void *owner;
    struct fetch *fetch; /* NULL unless it is in progress */
};

void delivery_start(struct delivery *d, struct loop *l, struct str url, struct str json,
                    struct arena *a);
