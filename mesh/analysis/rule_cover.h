/* Whether the rules of AuthorizationPolicies match all that other rules match. Rules are the trees
 * of encode_spec(). Patterns are compared as texts, so the answer may be a false no.
 *
 * Ownership: it starts zeroed, but for `arena`. It knows lists by their addresses, so they must not
 *            change or be freed before rule_cover_done.
 * Limits:    a long list is indexed once, and an item is compared only with those that share a
 *            value with it.
 * Threads:   one.
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/format/node.h"

struct rule_cover {
    struct arena *arena;
    struct map indexes; /* the address of a list -> its index */
    size_t comparisons; /* of two parts of rules, so far */
};

/* Does each item of the list `narrow` lie within an item of the list `wide`? */
bool rule_cover_each(struct rule_cover *c, const struct node *wide, const struct node *narrow);
void rule_cover_done(struct rule_cover *c);
