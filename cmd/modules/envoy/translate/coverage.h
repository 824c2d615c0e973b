/* Sets of requests, and whether one lies within another. They are trees, so that they can be stored
 * and compared with those of a later configuration.
 *
 *     rule       a list of groups, which must all match; an empty one matches everything
 *     group      a list of clauses, of which one must match
 *     clause     a list of conditions, which must all hold
 *     condition  {"on": SUBJECT, "in": [VALUE...], "not": [VALUE...]}; an empty list means no limit
 *     value      a text, after a letter for its enum pattern_kind
 *
 * Each answer is certain if it is yes, and may be a false no.
 *
 * Ownership: the arena that is passed.
 * Threads:   pure.
 */
#pragma once

#include "mesh/format/node.h"
#include "mesh/snapshot/policy.h"

/* Append a rule to a list, and return its only clause. */
struct node *coverage_add_rule(struct arena *a, struct node *rules);
/* Append a condition to a clause, and return its list of values. */
struct node *coverage_add_condition(struct arena *a, struct node *clause, struct str subject);
void coverage_add_value(struct arena *a, struct node *values, enum pattern_kind kind,
                        struct str text);
struct str coverage_subject(struct arena *a, enum attribute id); /* as in the rules of policies */
struct node *coverage_of_policy(struct arena *a, const struct authorization_rule *r);

/* Does each rule of `narrow` lie within one of `wide`? `scope` is a clause with the exact host
 * names and ports that requests can have, or NULL. Rules that lie outside it do not count. */
bool coverage_is_within(const struct node *narrow, const struct node *wide,
                        const struct node *scope);
