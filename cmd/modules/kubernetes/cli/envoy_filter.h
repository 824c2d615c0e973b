/* An EnvoyFilter that only inserts Lua filters, as TrafficExtensions: one for each patch. The
 * clusters that it adds for them become names of services.
 *
 * Flow:      convert.c reads all input twice with documents_read(): first to survey it, because
 *            names and priorities depend on the other documents, and then to translate it.
 * Order:     by priority, then those of the root namespace, then by creationTimestamp and name. The
 *            patches of NAME become NAME-1, NAME-2 and so on.
 * Errors:    a finding names each patch, condition or field that has no equivalent.
 * Source:    Istio, "Envoy Filter"; Envoy, "Lua (proto)".
 */
#pragma once

#include "mesh/format/node.h"

/* The survey. It starts zeroed, and lives in the arena of the documents. */
struct envoy_filters {
    struct surveyed *first;
};

/* Both take a struct envoy_filters as `arg`. This one returns an empty list. */
const struct node *envoy_filter_survey(void *arg, const struct node *root,
                                       const struct node_document *doc, struct arena *a,
                                       struct findings *f);
/* Returns the list of documents, which is empty after an error, or NULL if `root` is of another
 * kind. */
const struct node *envoy_filter_translate(void *arg, const struct node *root,
                                          const struct node_document *doc, struct arena *a,
                                          struct findings *f);
