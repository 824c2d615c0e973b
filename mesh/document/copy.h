/* Copy an object without its source text and nodes, which are several times its size. Where the
 * original has a node, the copy has an empty one, because checks and encode_object() test whether a
 * message was present.
 *
 * Ownership: the copy does not point into the original.
 */
#pragma once

#include "mesh/kinds/object.h"
#include "mesh/schema/schema.h"

/* Of an entry of a list or map, in the array of its message. */
size_t field_entry_size(const struct field *f);

struct object *object_copy(const struct object *o, struct arena *a);
