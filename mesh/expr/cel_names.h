/* The attribute that a name in an expression stands for. Besides the paths of attribute.def, these
 * are the spellings of Istio's releases and of its tasks.
 *
 * Ownership: the attribute's argument is in the arena.
 * Source:    Istio, "Customizing Istio Metrics" and "Classifying Metrics"; Envoy, "Attributes".
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/expr/attribute.h"

/* `path` has members after '.' or between '[' and ']', which mean the same. */
bool cel_attribute(struct arena *a, struct str path, struct attribute_ref *out);
