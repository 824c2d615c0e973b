/* How the headers that a proxy writes follow the edits of a route.
 *
 * The proxy writes no header that the edits name. A gateway's x-real-ip and forwarded repeat
 * x-forwarded-for, x-forwarded-host and x-forwarded-proto, so they change with those.
 *
 * Flow:      edit.c and the exchange ask here; envoy/translate/edits.c does the same for Envoy. A
 *            destination, `to`, may be NULL.
 * Threads:   any.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"
#include "proxy/wire/http.h"

static inline bool edits_exist(const struct header_edits *e)
{
    return e->remove_count + e->set_count + e->add_count > 0;
}

bool edits_name(const struct header_edits *e, struct str name);

static inline bool route_edits_requests(const struct route *r, const struct weighted_cluster *to)
{
    return edits_exist(&r->request) || (to && edits_exist(&to->request));
}

static inline bool route_edits_request(const struct route *r, const struct weighted_cluster *to,
                                       struct str name)
{
    return route_edits_requests(r, to) &&
           (edits_name(&r->request, name) || (to && edits_name(&to->request, name)));
}

static inline bool route_edits_response(const struct route *r, const struct weighted_cluster *to,
                                        struct str name)
{
    return (edits_exist(&r->response) && edits_name(&r->response, name)) ||
           (to && edits_exist(&to->response) && edits_name(&to->response, name));
}

/* The first element of a list if it is an IP address; else empty. */
struct str forwarded_address(struct str list);
/* "name=value" as RFC 7239 writes it; empty if there is no value, or it would need escapes. */
struct str forwarded_parameter(struct arena *a, struct str name, struct str value);

/* Bring x-real-ip and forwarded into line with a request that the route has edited. */
void route_align_forwarded(const struct route *r, const struct weighted_cluster *to,
                           struct http_head *h);
