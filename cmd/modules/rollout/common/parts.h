/* What the files of a rollout share. Unless it is said otherwise, their functions return -1, or an
 * exit code after telling an error. */
#pragma once

#include "cmd/modules/rollout/common/plan.h"
#include "cmd/modules/rollout/common/rollout.h"
#include "cmd/modules/rollout/common/step.h"

#define ROLLOUT_NO_ANSWER (-2) /* from no server, or only that it cannot serve; nothing is told */

struct rollout_options {
    struct str from, to, hold, route;
    bool steps[101]; /* by percent */
    struct step_limits limits;
};

struct rollout {
    const struct api_user *user;
    const struct rollout_front *front;
    struct rollout_options options;
    struct call *call; /* its arena has the plan and the result */
    struct plan plan;
    struct str label; /* NAMESPACE/NAME */
    struct node *result;
    int64_t revision;    /* of the latest write */
    int64_t deadline_ms; /* by clock_running_ms(); no server is waited for beyond it */
    unsigned writes;
    struct err failure; /* of the latest call without an answer */
};

/* The calls of both versions since the counting began. */
struct rollout_counts {
    struct arena arena;
    struct node *cursors; /* by the name under which calls are counted, and then by host */
    int64_t start_ms;
    bool is_estimated;
};

/* ---- options.c ---- */

int rollout_read_options(const struct node *body, struct rollout_options *out,
                         struct err *err) MUST_USE;

/* ---- calls.c ---- */

/* A response with a status below 500 counts as success. `body` may be NULL. */
int rollout_send(struct rollout *x, struct call *c, const char *method, struct str path,
                 const struct node *body);
/* Fail with EXIT_CONFLICT if somebody else has changed one of the routes. */
int rollout_check_routes(struct rollout *x);
/* Apply the documents, also if a server is away for a time. With `waits`, wait for the hosts. */
int rollout_write(struct rollout *x, const struct node *documents, struct str message, bool waits);
/* Return the first instance from `n` on that has this version and is in use, or NULL. */
const struct node *rollout_next_healthy(const struct node *n, struct str version);
/* Read the calls since the last time. The first time gives those of the last hour. `service` is
 * the description of now. */
int rollout_count(struct rollout *x, struct rollout_counts *counts, const struct node *service,
                  struct step_calls *out, bool *is_silent);
