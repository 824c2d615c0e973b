/* Endpoints that refuse connections are used last for a while. This needs no rule, and is
 * independent of outlierDetection.
 *
 * Flow:      a failed connect, here or reported by the endpoint's agent, is recorded; views check
 *            before a pick (outlier_refresh).
 * Return:    the endpoint is tried again after 1 s, then 2 s, 4 s, up to 30 s. A successful connect
 *            or a response resets that.
 * Threads:   any worker; all shared state is atomic.
 */
#pragma once

#include "proxy/upstream/cluster.h"

void reach_failed(struct cluster_view *v, const struct addr *endpoint, int64_t now_ms);
void reach_worked(struct cluster_view *v, const struct addr *endpoint);
