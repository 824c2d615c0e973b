/* The hooks by which a module changes the probes of a health check. One check may take several.
 *
 * Threads: the control thread.
 */
#pragma once

#include "mesh/schema/health_check.h"

#define CHECK_HOST_BYTES 262 /* with a port */

struct agent_state;
struct local_service;
struct problems;

/* What is kept for one check. */
struct adapted_check {
    char passed[CHECK_HOST_BYTES]; /* the Host that has passed last, or ""; health.c saves it */
    size_t index;                  /* of the probe within the check; a restart resets it */
    void *own;                     /* `bytes` for the module, zeroed at first */
};

enum check_step {
    CHECK_STEP_DONE,
    CHECK_STEP_RENAMED, /* it is done, and `passed` has changed */
    CHECK_STEP_REPEAT   /* the result does not count; probe again at once */
};

struct check_adapter {
    size_t bytes;
    /* Before each probe: return its form, valid until the next call. `c` has its address. */
    const struct health_check *(*adapt)(struct adapted_check *x, const struct agent_state *a,
                                        const struct local_service *s,
                                        const struct health_check *c);
    /* After it: take its status, and correct its failure, which is NULL if it has passed. */
    enum check_step (*on_result)(struct adapted_check *x, unsigned status, const char **failure);
    /* With the problems of health checks, unless the service with this name is drained. */
    void (*problems)(const struct adapted_check *x, struct str name, struct problems *p);
};
