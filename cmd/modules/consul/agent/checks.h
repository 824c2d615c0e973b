/* A running check of a registration. Unlike those of health.h, it has an ID and three states, and
 * an instance may have several.
 *
 * Flow:      registry.c makes and starts it. It runs probes (health/probe.h), or waits for reports.
 * Ownership: its instance's, in whose list it is. It has a copy of its definition.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/health/probe.h"
#include "cmd/modules/consul/agent/definition.h"

struct consul_check;

/* Called from the loop, or by consul_check_report(). It may free the check. */
typedef void consul_check_fn(void *arg);

struct consul_check_hooks {
    consul_check_fn *changed; /* the status */
    consul_check_fn *expired; /* it has been critical for deregister_ms */
};

struct consul_check {
    struct list_node link;
    struct arena arena;
    struct check_definition definition;
    enum consul_status status;
    bool has_passed;
    int64_t since_ms; /* of the status, on the loop's clock */
    char output[300];

    /* Private to checks.c. */
    const struct consul_check_hooks *hooks;
    void *arg;
    const struct probe_tools *tools;
    struct health_run run;
    bool is_outdated; /* it has not passed since its application was restarted */
    struct task task;
    struct timer timer, expiry;
    struct probe *probe;
    struct backlog backlog;
    struct http_check *request;
    struct reap reap;
};

/* `d` has been read without an error. */
struct consul_check *consul_check_new(struct loop *l, const struct check_definition *d,
                                      const struct consul_check_hooks *hooks, void *arg);
/* Begin to check, from the status that it has. `tools` must outlive it. */
void consul_check_start(struct consul_check *c, const struct probe_tools *tools);
void consul_check_free(struct consul_check *c);
/* The application has restarted. The status stays until the next result. */
void consul_check_restart(struct consul_check *c);
/* Return why it has not passed since the restart, and check again soon; or an empty text. */
struct str consul_check_hurry(struct consul_check *c);
/* Take the report for a TTL check. */
void consul_check_report(struct consul_check *c, enum consul_status status, struct str output);
