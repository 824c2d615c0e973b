/* The kinds as JSON Schemas, for editors and for the OpenAPI description.
 *
 * A schema has the fields, types, values and bounds of the field tables. It leaves out the fields
 * that are refused, and knows nothing of the checks that are functions, so it accepts more than
 * `weft lint` does.
 */
#pragma once

#include "mesh/base/str.h"

struct json_writer;
struct kind;

enum json_schema_dialect { JSON_SCHEMA_DRAFT_7, JSON_SCHEMA_OPENAPI_3_0 };

/* Write the member `type` of an OpenAPI schema, and the `format` of a number. Without that,
 * generators of clients take it to have 32 bits. */
void json_schema_write_openapi_type(struct json_writer *w, struct str type);
/* Write the members of the schema of one kind into an open object. */
void json_schema_of_kind(struct json_writer *w, const struct kind *k,
                         enum json_schema_dialect dialect);
/* Write a schema of draft 7 as the outermost value: for one kind or, with NULL, for any document
 * and any List. */
void json_schema_write(struct json_writer *w, const struct kind *k);
