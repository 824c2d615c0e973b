/* Why the ALLOW policies of a workload do not match a call, for weft explain. */
#pragma once

#include "mesh/base/arena.h"

struct catalog;
struct local_service;
struct policy_set;
struct stream_info;

/* Why a rule does not match. What the rule needs may be a secret of its namespace, unless it is the
 * source of a call, so `public_reason` leaves it out. */
struct explain_miss {
    struct str reason, public_reason;
};

/* `document` is "KIND NS/NAME", or empty. `rule` counts from 1; 0 stands for the whole document. */
typedef void explain_miss_fn(void *arg, struct explain_miss miss, struct str document,
                             unsigned rule);

/* Report each rule, up to a limit. `set` is compiled from `c` for `s`. The texts are allocated in
 * the arena of `call`. */
void explain_allow(const struct catalog *c, const struct local_service *s,
                   const struct policy_set *set, const struct stream_info *call,
                   explain_miss_fn *report, void *arg);
