/* The rules that lead to a service, and their weights at each step of a rollout.
 *
 * Flow:      plan_find; then plan_hold, or plan_start and plan_step for each step; plan_documents
 *            after each of these.
 * Ownership: all is in the arena of `versions`. The routes are changed in place.
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/rollout/common/versions.h"
#include "mesh/base/err.h"

struct plan_rule {
    struct plan_rule *next; /* those of one route follow each other */
    const struct route_form *form;
    struct node *route, *rule;
    size_t index;
    struct node *first; /* its destinations before the rollout; NULL if it is not changed */
    struct node *added; /* the one for the new version, unless `first` has one */
    size_t from, to;    /* positions in the list of both */
};

struct plan {
    struct versions versions;
    struct plan_rule *rules;
};

/* `routes` is a list of all routes. Without a `name` of a route or rule, it gets one for the calls
 * within the mesh if it has none. */
int plan_find(struct plan *p, struct node *routes, struct str name, struct err *err) MUST_USE;
void plan_hold(struct plan *p, struct str version);
/* *is_done: all rules lead only to `to` already. */
int plan_start(struct plan *p, struct str from, struct str to, bool *is_done,
               struct err *err) MUST_USE;
/* With 0, the rules get their first weights. Without `annotation`, the weights are final. */
void plan_step(struct plan *p, unsigned percent, const struct node *annotation);
/* Return a List of the changed routes, and of what they need and has not been returned before. */
struct node *plan_documents(struct plan *p, struct arena *a);
