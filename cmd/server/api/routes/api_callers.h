/* The routes for one caller of a service. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_allow_caller(struct api_call *c);
void api_disallow_caller(struct api_call *c);
extern const struct request_member api_allow_body[];
extern const char *const api_caller_query[];
