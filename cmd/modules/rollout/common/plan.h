/* The routes that lead to a service, and their weights at each step of a rollout.
 *
 * Flow:      plan_find; then plan_hold, or plan_start and plan_step for each step. Each edit begins
 *            with the routes as they were read, and returns a list of those that it has changed.
 * Ownership: all is in the arena of `versions`.
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/rollout/common/versions.h"
#include "mesh/base/err.h"

struct plan {
    struct versions versions;
    struct node *routes; /* a list */
    struct str name, from, to;
    struct node *counted; /* a list: the names under which callers count the calls of the rules */
    bool has_delegate;    /* whose rules are counted under other names */
    /* Of the latest edit. */
    unsigned percent;
    bool is_final;
    struct node *rules;     /* a list: the kind, namespace, name, rule and weights of each */
    bool has_other;         /* a rule leads to another version than `to` */
    struct str twins_route; /* one with a rule that leads to `from` twice */
    struct str refusal;     /* why the edit must not be written; empty if it may */
};

/* `routes` is a list of all routes. Without a `name` of a route or rule, it gets one for the calls
 * within the mesh if it has none. */
int plan_find(struct plan *p, struct node *routes, struct str name, struct err *err) MUST_USE;
/* May a call that is counted under this name of a route have taken one of the rules? */
bool plan_has_rule(const struct plan *p, struct str counted);
struct node *plan_hold(struct plan *p, struct str version);
int plan_start(struct plan *p, struct str from, struct str to, struct err *err) MUST_USE;
/* With 0, the rules have their first weights. Without `annotation`, the weights are final. */
struct node *plan_step(struct plan *p, unsigned percent, const struct node *annotation);
