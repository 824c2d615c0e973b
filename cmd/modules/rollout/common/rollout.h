/* weft rollout, for the command and for the API: moves the calls of a service from one version to
 * another in steps, and takes the change back if the new version is worse.
 *
 * Flow:      each step is an ordinary revision with the user's rights (plan.h). When the hosts have
 *            it, their counts are read until there is a verdict (step.h). If nobody goes on, the
 *            server takes the step back (weights.h).
 * Errors:    told (tell.h), and turned into an exit code.
 */
#pragma once

#include "cmd/common/call.h"

struct rollout_request {
    struct str service;
    const char *ns;
    const struct node *options; /* the body of the API's request; NULL aborts a rollout */
    /* It is called once, with the members of the API's response, if there is a result. */
    void (*show)(const struct api_user *user, const struct node *result);
    /* These may be NULL. The first is called after a step has passed, while it returns -1. */
    int (*check)(const struct api_user *user, unsigned percent);
    bool (*is_interrupted)(void);
};

int rollout_run(const struct api_user *user, const struct rollout_request *q);
