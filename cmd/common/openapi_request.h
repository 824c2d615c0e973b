/* The parameters and the body of an operation in OpenAPI, from the tables by which its daemon
 * checks them. With `only_reads`, optional texts may be empty. */
#pragma once

#include "cmd/common/openapi.h"
#include "proxy/rpc/request.h"

/* Add an item to the open array of parameters. */
void openapi_write_path_parameter(struct openapi *o, const struct request_member *m);
void openapi_write_query_parameter(struct openapi *o, const struct request_member *m,
                                   bool only_reads);
/* Write the schema of a body as a component. */
void openapi_write_component(struct openapi *o, const char *name,
                             const struct request_member *members);
/* Write requestBody. The entry's `members` has the shapes of objects and arrays without a table. */
void openapi_write_members(struct openapi *o, const struct request_member *members,
                           const struct node *entry, bool only_reads);
