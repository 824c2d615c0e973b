/* Rows for the audit log: who has drained or deployed something on this host.
 *
 * Flow:      complete rows go to a server in order, and are kept until it has taken them.
 * Ownership: drains.c owns the queue.
 * Threads:   the control thread.
 * Storage:   deploy-audit.json, while no server accepts the rows.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

struct agent_state;
struct audit_queue;
struct node;

#define AUDIT_SUDO_HEADER "x-weft-sudo-user" /* of a request to the agent */

/* The process at the agent's socket. */
struct audit_user {
    int64_t uid, pid; /* pid 0: not known */
    struct str sudo;  /* who ran sudo, as the process reports it; trusted only from root */
};

struct audit_queue *audit_queue_new(struct agent_state *a);
void audit_queue_free(struct audit_queue *q);
void audit_queue_reload(struct audit_queue *q); /* another process may have changed the file */

/* Fails if no further drain or deploy may begin. What ends one, and a shutdown, need no room. */
int audit_queue_check_room(const struct audit_queue *q, struct err *err) MUST_USE;
/* Record "drain", "undrain" or "shutdown". An empty `service` is the whole host. */
void audit_queue_add_drain(struct audit_queue *q, const char *action, struct str service,
                           struct str reason, const struct audit_user *user);
/* Begin the row of an operation that lasts. It is complete at its first result. */
void audit_queue_open(struct audit_queue *q, struct str id, struct str service,
                      const struct audit_user *user);
/* Returns the row, or NULL if it was not open. `detail` counts only with an exit code. */
const struct node *audit_queue_close(struct audit_queue *q, struct str id, const char *result,
                                     int exit_code, const char *detail);
/* Is the row open, or is a server taking it? */
bool audit_queue_is_pending(const struct audit_queue *q, struct str id);
