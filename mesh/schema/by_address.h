/* The annotations of a Service that decide what happens to calls to the addresses of its instances.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/str.h"

/* "routed": they are served as calls to the service's name. "direct" is the default. */
#define BY_ADDRESS_ANNOTATION "weft/calls-by-address"
#define BY_ADDRESS_ROUTED     "routed"
#define BY_ADDRESS_DIRECT     "direct"
#define BY_ADDRESS_RELEASE    "0.9.0" /* the first whose agents route them */
/* The callers that still reach the instance that they dial, separated by commas. Each is the name
 * of a host or a service, or NAME.NAMESPACE. */
#define MONITORS_ANNOTATION "weft/monitors"
/* Prometheus and compatible collectors send it with each scrape. Such a request is a monitor's. */
#define SCRAPE_HEADER "x-prometheus-scrape-timeout-seconds"

/* Any caller can send that header, so only a request for a page of metrics stays direct by it. */
bool by_address_is_for_metrics(struct str request_line);
/* Does a list of monitors have the caller with this name and namespace, or its host? */
bool by_address_is_monitor(struct str monitors, struct str name, struct str ns, struct str host);
/* Is the text a list of such names? An empty one is. */
bool by_address_is_list(struct str monitors);
