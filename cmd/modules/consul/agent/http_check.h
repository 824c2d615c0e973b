/* One run of an HTTP check, by Consul's rules: 2xx passes, 429 warns, and all else is critical.
 * Up to ten requests follow redirects, within one timeout.
 *
 * Ownership: `done` is called once, from the loop, unless http_check_cancel() comes first.
 */
#pragma once

#include "cmd/agent/health/probe.h"
#include "cmd/modules/consul/agent/definition.h"

/* `why` is empty if the check passes. It has no path and no password. */
typedef void http_check_fn(void *arg, enum consul_status status, struct str why);

struct http_check *http_check_start(const struct probe_tools *t, const struct check_definition *d,
                                    http_check_fn *done, void *arg);
void http_check_cancel(struct http_check *h); /* NULL is fine */
