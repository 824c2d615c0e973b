/* One run of a health check: a request, a connection or a program.
 *
 * Flow:      health.c starts a probe when a check is due.
 * Ownership: probe_start() returns a handle. `done` is called exactly once, from the loop, unless
 *            probe_cancel() is called first; then the handle is freed. The check must outlive it.
 * Errors:    `done` gets a sentence, or NULL if the service is healthy.
 * Limits:    a program that exceeds timeout_ms of the check is killed with its process group.
 */
#pragma once

#include "cmd/agent/health/backlog.h"
#include "mesh/os/loop.h"
#include "mesh/schema/health_check.h"

struct probe;
struct resolver;
struct tls_context;

/* `failure` goes to logs and to the server, so it has no path, argument or text of the check.
 * `output` is what the service or the program said, or empty. That may repeat a password, and so
 * stays on the host. */
typedef void probe_fn(void *arg, const char *failure, const char *output);

enum probe_reply {
    PROBE_SILENT,
    PROBE_DECLINED, /* by a Redis that is full, busy or loading, or that wants a password */
    PROBE_ANSWERED, /* even if wrongly; this includes a program that exits with 0 or 1 */
};

struct probe_tools {
    struct loop *loop;
    uint32_t mark;             /* SO_MARK of connections, 0 for none */
    struct tls_context *https; /* accepts any certificate */
    struct resolver *resolver;
};

/* `c` has the address and port, if its kind needs them. `backlog` is the check's own, and must
 * outlive the probe too. */
struct probe *probe_start(const struct probe_tools *t, const struct health_check *c,
                          struct backlog *backlog, probe_fn *done, void *arg);
enum probe_reply probe_reply(const struct probe *p); /* only during `done` */
/* During `done`: the status of an HTTP check's response, or 0. A redirect to itself has 508. */
unsigned probe_status(const struct probe *p);
void probe_cancel(struct probe *p); /* NULL is fine */
