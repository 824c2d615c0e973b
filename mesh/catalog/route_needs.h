/* The groups of instances that routes send calls to: subsets, and Services that select a part of
 * a service. A destination with the weight 0, and a mirror, need no instance.
 *
 * Flow:      the server counts them for a drain or a deploy, in a catalog of catalog_build().
 * Ownership: results are in the arena, and point into the catalog.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/schema/service_name.h"

/* The instances that a command is about. */
struct instance_choice {
    struct str host_id;
    struct service_name name; /* with an empty service: all of the host */
};

struct route_need {
    struct str name;            /* as in "the subset v1 of default/api" */
    struct str route;           /* one document that leads there */
    struct labels labels;       /* that a member must have, as far as they are known */
    size_t chosen, chosen_used; /* members that are chosen, and those of them that serve */
    size_t serving, deploying;  /* other members */
};

struct route_needs {
    struct route_need *items;
    size_t count;
};

bool instance_choice_has(const struct instance_choice *choice, const struct workload *w);
/* List the groups that have a chosen member, and those of its namespace without a serving one. */
struct route_needs route_needs_find(const struct catalog *c, const struct instance_choice *choice,
                                    struct arena *a);
