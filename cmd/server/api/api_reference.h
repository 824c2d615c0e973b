/* The routes and parameters of the API as part of the reference. openapi.c describes the same
 * tables for programs. */
#pragma once

#include "mesh/base/buf.h"

struct api_route;

/* Append the tables of routes and parameters, in Markdown. */
void api_reference(const struct api_route *routes, struct buf *out);
/* Append the description in OpenAPI. */
void api_write_openapi(const struct api_route *routes, struct buf *out);
