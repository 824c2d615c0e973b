/* The parameters of all paths and queries. A name has the same type in every route. */
#pragma once

#include "proxy/rpc/request.h"

extern const struct request_member api_parameters[];

/* NULL if it is not described. */
const struct request_member *api_parameter_find(struct str name);
