/* What the routes about documents share. A function that returns NULL or false has responded. */
#pragma once

#include "cmd/server/api/api.h"
#include "mesh/kinds/kinds.h"
#include "store/records/revision.h"

const struct kind *api_find_kind(struct api_call *c, struct str name);
/* The kind of a path /v1/namespaces/{ns}/{kind}/{name}. If it has no namespaces, {ns} is cleared.
 */
const struct kind *api_find_document_kind(struct api_call *c);
/* The document of a path /v1/namespaces/{ns}/{kind}/{name}. */
const struct revision_object *api_find_document(struct api_call *c);
/* The documents of a path /v1/{kind}, where the kind may be "all", that fit the parameters
 * `namespace` and `labelSelector`. They are sorted, and valid until the end of the turn. */
bool api_select(struct api_call *c, struct arena *a, struct object_list *out);
/* Write the members "diff" and "secretChanged" for two stored texts of a document. One that is
 * absent is empty. */
void api_write_diff(struct api_call *c, struct str before, struct str after);
