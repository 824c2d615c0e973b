/* Records what callers do without changing anything: refused requests, reads of secrets, sign-ins,
 * backups, and the last use of credentials. Any server sees these, and only the writer can store
 * them.
 *
 * Flow:      the first event of its kind is written at once. Repetitions are counted, and written
 *            as one row after 10 s, a minute, 6 and 36 minutes, and then every hour. A kind is
 *            forgotten an hour after its last row. What is unwritten when the server stops goes to
 *            the spool (audit_spool.h).
 * Ownership: events are copied.
 * Errors:    a row that cannot be written is tried again, and raises a problem after a minute.
 * Threads:   the server's loop.
 * Limits:    the quotas of an event; ACTIVITY_KINDS_MAX.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "store/records/ledger.h"

#define ACTIVITY_KINDS_MAX 10000u

/* How many kinds that name this quota may be remembered at a time. */
struct activity_quota {
    struct str name; /* empty: no quota */
    unsigned kinds_max;
};

struct activity_event {
    struct ledger_audit row;
    struct str kind; /* the same for events that repeat each other; empty: it repeats none */
    /* Events beyond either quota are all counted as one kind, that of the first quota. */
    struct activity_quota quotas[2];
};

struct activity *activity_new(struct server_state *s); /* it collects the spool */
void activity_free(struct activity *all);              /* NULL is fine */

/* Would the event be written apart, and not counted with others beyond a quota? */
bool activity_has_room(const struct activity *all, const struct activity_event *event);
void activity_add(struct activity *all, const struct activity_event *event);
/* Take the rows that are in the spool. A failure also raises a problem. */
int activity_collect(struct activity *all, struct err *err);

struct operator_use;

void activity_add_use(struct activity *all, struct str credential_id, struct str source);
/* The later of the stored use and the last one at this server. */
int activity_last_use(const struct activity *all, struct str credential_id, struct arena *a,
                      struct operator_use *out, struct err *err) MUST_USE;
