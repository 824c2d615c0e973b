/* An EnvoyFilter that only inserts Lua filters, as TrafficExtensions: one for each patch.
 *
 * Flow:      convert.c gives it to documents_read(), which decodes and validates the result.
 * Errors:    a finding names each patch, condition or field that has no equivalent.
 * Source:    Istio, "Envoy Filter"; Envoy, "Lua (proto)".
 */
#pragma once

#include "mesh/format/node.h"

/* Returns the list of documents, which is empty after an error, or NULL if `root` is of another
 * kind. */
const struct node *envoy_filter_translate(const struct node *root, const struct node_document *doc,
                                          struct arena *a, struct findings *f);
