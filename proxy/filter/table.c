#include "proxy/filter/table.h"

const struct filter *const filter_table[FILTER_KINDS] = {
    [FILTER_AUTHORIZER] = &authorizer_filter,
    [FILTER_TOKEN] = &token_filter,
    [FILTER_AUTHORIZATION] = &authorization_filter,
    [FILTER_FAULT] = &fault_filter,
    [FILTER_CORS] = &cors_filter,
    [FILTER_RATE_LIMIT] = &rate_limit_filter,
};
