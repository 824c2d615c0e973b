/* Add one caller to the policy of a service, or remove it.
 *
 * Errors:    told (tell.h), and turned into an exit code.
 */
#pragma once

#include "cmd/operation/change_order.h"

struct allow_options {
    const char *caller, *service; /* in the forms that weft allow takes */
    const char *ns;               /* of the names that have none */
    bool removes;
    bool keeps, forces; /* the other callers that a first policy would refuse */
    struct order_options order;
};

/* What differs between the command and the API. */
struct allow_front {
    order_show_fn *show_preview; /* the dry run before a change */
    order_show_fn *show_change;
    /* `result` has the `revision`, and `results` without an item. */
    void (*show_no_change)(const struct call *c, const struct node *result);
    bool is_of_server;
};

int allow_change(const struct api_user *user, const struct allow_options *options,
                 const struct allow_front *front);
