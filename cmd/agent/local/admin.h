/* The agent's pages, on its Unix socket and on loopback ports. */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct admin;
struct agent_parts;

struct admin *admin_new(struct agent_parts *a, struct err *err);
void admin_free(struct admin *x);
/* Write the page `name`, which has no slash. False: it is none of those of a bug report. */
bool admin_write_page(struct agent_parts *a, struct str name, struct buf *out);
/* Append the table of pages for the reference, in Markdown. */
void admin_reference(struct buf *out);
/* Append the description of the pages in OpenAPI. */
void admin_write_openapi(struct buf *out);
/* Return why applications do not see the addresses of their callers, or NULL if they do. */
const char *admin_hides_callers(const struct agent_parts *a);
