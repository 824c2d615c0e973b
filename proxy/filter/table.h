/* The filters of the core. Each is in the file of its name. Modules add theirs (proxy/module.h). */
#pragma once

#include "proxy/http/filter.h"

extern const struct filter authorizer_filter, token_filter, authorization_filter, fault_filter,
    cors_filter, rate_limit_filter;

extern const struct filter *const filter_table[FILTER_KINDS];

/* Evaluate and count the policies, as authorization_filter does. */
enum filter_verdict authorization_judge(struct filter_run *r, const struct policy_set *sets,
                                        size_t set_count, struct filter_answer *answer);
