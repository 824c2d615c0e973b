/* What the rules in `operators` give to the holder of some claims.
 *
 * The holder gets the rights of all rules that fit, for the shortest ttl of those that add a right.
 *
 * Ownership: results live in the arena and the document.
 * Threads:   pure.
 */
#pragma once

#include "cmd/modules/providers/server/claims.h"

struct operator_row;

struct rights {
    bool is_admin, may_create_credentials;
    struct str edited, viewed; /* namespaces with commas, or "*" */
    bool sees_others;          /* it sees what the other namespaces have, without their texts */
};

struct grant {
    struct rights rights;
    const struct operator_rule *first, *last; /* of those that count; NULL: none fits */
    struct str numbers;                       /* of these rules: "2, 3" */
    int64_t ttl_ms;
    bool is_token_reusable;
};

struct grant rights_grant(const struct identity_provider *p, const struct node *claims,
                          struct arena *a);
/* Could the claim `name`, which is absent, change the rights? An empty name stands for any. */
bool rights_depend_on(const struct identity_provider *p, const struct node *claims, struct str name,
                      struct arena *a);
/* Set the role and the limits of a credential. */
void rights_to_row(const struct rights *r, struct operator_row *row);
/* Would the rules still give all that this login has, and for as long, to its claims? */
bool rights_still_hold(const struct identity_provider *p, const struct node *claims,
                       const struct operator_row *login, struct arena *a);
