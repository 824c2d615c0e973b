/* The Services of a Kubernetes cluster with Istio, as ServiceEntries behind that cluster's gateway.
 *
 * Flow:      as in envoy_filter.h: the first reading collects the Pods and the templates of
 *            Deployments, StatefulSets and DaemonSets; the second translates.
 * Errors:    a Service that cannot be called is left out, with a warning. A namespace with pods
 *            in ambient mode gets one too.
 * Source:    Kubernetes, core/v1; Istio, "Protocol Selection".
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/base/multimap.h"
#include "mesh/format/node.h"

struct cluster_services {
    struct str network, domain, trust_domain;
    /* By namespace and label. They start zeroed, and the caller frees them. */
    struct multimap pods, templates;
    struct map ambient; /* the namespaces that have had their warning; likewise */
};

/* Both take a struct cluster_services as `arg`, and return a list of documents. */
const struct node *cluster_services_survey(void *arg, const struct node *root,
                                           const struct node_document *doc, struct arena *a,
                                           struct findings *f);
const struct node *cluster_services_translate(void *arg, const struct node *root,
                                              const struct node_document *doc, struct arena *a,
                                              struct findings *f);
