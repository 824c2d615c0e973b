/* Derive Istio's documents from the documents of the Kubernetes Gateway API.
 *
 * Flow:      derive() reads these kinds, Namespaces, and the documents that they name
 *            (references.h). It attaches the routes to their parents, translates each route, merges
 *            the rules of each host, and adds TLS to backends (backend_tls.h). The order of the
 *            documents does not matter. It cannot fail: a route that cannot be translated is not
 *            accepted, and has no effect on others.
 * Limits:    a stored route (one with a revision and no node) is translated once for each revision.
 */
#pragma once

#include "mesh/document/derivation.h"

extern const struct derivation_hooks derive_hooks;

bool derive_reads(const struct kind *k); /* the kinds of the API, and Namespace */
