/* The way of a request to its handler. barrier.c lets it wait for the store. dispatch.c finds its
 * row in the table of routes, checks the caller's role and the input, and calls its function. */
#pragma once

#include "cmd/server/api/call/api_call.h"

/* The route of a request, if its caller may use it; else NULL. */
const struct api_route *api_permitted_route(const struct serve_request *r);
/* The same, if the request writes. */
const struct api_route *api_writing_route(const struct serve_request *r);

/* Only for a request that has come through api_handle. */
void api_dispatch(struct serve_request *r);

/* For serve_options. */
void api_handle(struct serve_request *r); /* barrier.c */
void api_body_limit(const struct serve_request *r, size_t *max);
