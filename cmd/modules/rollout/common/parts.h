/* What the files of a rollout share. Unless it is said otherwise, their functions return -1, or an
 * exit code after telling an error. */
#pragma once

#include "cmd/modules/rollout/common/plan.h"
#include "cmd/modules/rollout/common/rollout.h"
#include "cmd/modules/rollout/common/step.h"

#define ROLLOUT_GRACE_MS 60000 /* after a step's usual end, until the server takes it back */

struct rollout_options {
    struct str from, to, hold, route;
    bool steps[101]; /* by percent */
    struct step_limits limits;
};

struct rollout {
    const struct api_user *user;
    const struct rollout_request *request;
    struct rollout_options options;
    struct call call; /* its arena has the plan and the result */
    struct plan plan;
    struct str label; /* NAMESPACE/NAME */
    struct node *result;
    const struct node *routes; /* of the latest write */
    int64_t revision;          /* likewise; 0: there was none */
    int64_t deadline_ms;       /* by clock_running_ms(); no server is waited for beyond it */
    int64_t away_ms;           /* spent waiting for a server */
};

/* ---- options.c: returns 0 or -1 ---- */

int rollout_read_options(const struct node *body, struct rollout_options *out,
                         struct err *err) MUST_USE;

/* ---- calls.c: these wait for a server that is away ---- */

struct str rollout_path(struct arena *a, const struct node *document);
/* Without a `body`, the status 404 counts as success. */
int rollout_ask(struct rollout *x, struct call *c, const char *method, struct str path,
                const struct node *body);
int rollout_ask_service(struct rollout *x, struct call *c);
/* Fail with EXIT_CONFLICT if somebody else has changed one of the routes. */
int rollout_check_routes(struct rollout *x, struct call *c);
/* Store the routes with the documents that they need. */
int rollout_write(struct rollout *x, const struct node *routes, struct str message);
/* Call it before the step of these routes is taken back. If that has to wait, it leaves the step to
 * the server, with a deadline that has passed, and fails with EXIT_REFUSED. */
int rollout_require_way_back(struct rollout *x, const struct node *routes);
/* After a write, wait for the hosts. */
int rollout_wait(struct rollout *x);
/* Write the final weights, wait for the hosts, and report them. It never returns -1. */
int rollout_finish(struct rollout *x, const struct node *routes, const char *state, struct str why);
void rollout_report(struct rollout *x, const char *state);

/* ---- watch.c ---- */

/* Return the first instance from `n` on that has this version and is in use, or NULL. */
const struct node *rollout_next_healthy(const struct node *n, struct str version);
int rollout_run_steps(struct rollout *x); /* never returns -1 */
