/* Which route, cluster and retry? Pure functions over a snapshot's parts.
 *
 * Flow:    exchange.c calls route_find per request, tunnel.c calls route_tcp per connection.
 * Threads: any. Nothing is kept, but in the head's arena for headers that came several times.
 */
#pragma once

#include "mesh/expr/match.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/telemetry/stream_info.h"
#include "proxy/wire/http.h"

/* Does the route refuse its clients? It then takes all spellings of its path (proxy/auth/variants.h). */
bool route_refuses(const struct route *r);
/* First match wins. MATCH_FAILED: a regular expression reached its limit, the request must be refused. `s` has the claims of the
 * caller's token; NULL: it has none. */
enum match_result route_find(const struct vhost *v, const struct http_head *h, const struct stream_info *s, const struct route **out);
/* The same among the hosts of a listener that has routes for HTTP. With OUTCOME_NONE, `*pending` is a service whose rules must be
 * asked for first, or else `*out` is set. */
enum outcome route_request(const struct snapshot *rules, const struct listener *l, const struct http_head *h,
                           const struct stream_info *s, const struct route **out, struct str *pending);
/* Is a request for `host` meant for what the client has dialled, with no document to route it? The host of a request for a
 * forward proxy may name any service. `l` has routes. */
bool route_is_to_dialled(const struct snapshot *s, const struct listener *l, struct str host, bool is_for_proxy);
/* Has a local program sent a whole URL to a port without a declared protocol? */
bool route_may_be_for_proxy(const struct listener *l, const struct http_head *h);
/* Could the request have had another route, if a host in its `opaque_authority` had been its authority? */
bool route_depends_on_opaque_authority(const struct snapshot *s, const struct listener *l, const struct http_head *h);
/* The TCP route whose subnets hold the original destination and whose names the client asks for (lower case, empty:
 * none): the one of the most specific name, then the first. NULL for none. */
const struct tcp_route *route_tcp(const struct listener *l, const struct addr *original, struct str server_name);
/* By weight; `random` is uniform. NULL if there are no clusters. */
const struct weighted_cluster *route_choose(const struct weighted_cluster *clusters, size_t count,
                                            uint32_t weight_total, uint64_t random);

/* Does the policy want another try after this end of one? `head` is the response, NULL if none
 * came; `names`: of the headers that ask for one, joined by commas; `request_sent`: the request's head had been handed
 * to a connection. */
bool route_retry_wanted(const struct retry_policy *p, enum outcome o, const struct http_head *head,
                        struct str names, bool request_sent);
/* How long to wait before extra try number `retry` (from 1): full jitter, at most 10 times the
 * base. */
int64_t route_backoff_ms(const struct retry_policy *p, unsigned retry, uint64_t random);
