/* The headers in which an authorizer names the client to the application: those of
 * headersToUpstreamOnAllow.
 *
 * An application cannot tell whether the authorizer was asked. So a listener takes a client's own
 * values out of every request, whatever its host and path, with '-' or '_' in their names.
 *
 * Flow:      exchange_request.c removes them before any rule sees the request. An authorizer that
 *            lists one in includeRequestHeadersInCheck still gets the client's value, unless the
 *            listener has extensions.
 * Threads:   any.
 */
#pragma once

#include "mesh/snapshot/authorizer.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/wire/http.h"

/* Headers that stay even if a provider lists them, besides edge_forwarding_headers: the client's
 * credentials, and what proxies write about the request. An empty name ends the list. */
extern const struct str login_kept_headers[];
bool login_keeps(struct str name); /* it is in either list */

/* Does the listener remove login headers? */
bool login_is_guarded(const struct listener *l);
/* Does the pattern name particular headers? "*" and "x-*" do not. */
bool login_pattern_is_specific(const struct pattern *p);
bool login_is_header(const struct listener *l, struct str name);

/* Remove the login headers. Returns them, after those of `earlier`, in the arena of `h`.
 * NULL stands for none. */
const struct http_head *login_take_headers(const struct listener *l, struct http_head *h,
                                           const struct http_head *earlier);
