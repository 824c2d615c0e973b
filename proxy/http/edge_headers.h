/* The headers that a gateway does not accept from its clients, and those that it writes about them.
 *
 * Applications behind CGI, WSGI and similar interfaces read "x_name" as "x-name". So wherever a
 * header is removed or replaced to protect the application, its other spellings go with it.
 *
 * Flow:      exchange_request.c edits each request before any rule sees it; weft explain does the
 *            same with the request that it is asked about.
 * Threads:   any.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"
#include "proxy/wire/http.h"

bool edge_lists_proxy(const struct listener *l, const struct addr *address);

/* Is the identity that of a gateway? */
bool edge_is_gateway(const struct snapshot *s, struct str identity);

/* Does the gateway believe what this peer says about the client? Only a stored MeshConfig can have
 * hops without a list. */
static inline bool edge_trusts_peer(const struct listener *l, const struct addr *peer)
{
    return l->trusted_proxy_count > 0 ? edge_lists_proxy(l, peer) : l->trusted_hops > 0;
}

/* Does the list of proxies decide who may send the header of the PROXY protocol? */
static inline bool edge_limits_balancers(const struct listener *l)
{
    return l->takes_proxy_header && !l->takes_any_balancer && l->socket.n == 0;
}

#define EDGE_LACKS_BALANCERS                                                                       \
    "the gateway has proxy_protocol, and refuses all connections until its load balancer is in "   \
    "defaultConfig.gatewayTopology.trustedProxies of the MeshConfig"

static inline bool edge_lacks_balancers(const struct listener *l)
{
    return edge_limits_balancers(l) && l->trusted_proxy_count == 0;
}

static inline bool edge_takes_header_from(const struct listener *l, const struct addr *peer)
{
    return !edge_limits_balancers(l) || edge_lists_proxy(l, peer);
}

/* Return the client in a value of x-forwarded-for, or an address without family. It is the
 * `hops`-th from the end, or with 0 the last that is not a listed proxy. */
struct addr edge_forwarded_client(const struct listener *l, struct str list, unsigned hops);

/* The same at a service. The last entry is the peer of the caller, which may be a listed proxy. */
struct addr edge_client_of_service(const struct listener *l, struct str list);

/* Those that common frameworks read, besides x-forwarded-*. An empty name ends the list. */
extern const struct str edge_forwarding_headers[];
#define EDGE_ADDRESS_HEADERS 16u /* the first so many have the client's address */

/* Is it a header in which proxies name the client, or the host and scheme that it asked for? */
bool edge_is_forwarding_header(struct str name);
/* Is it one of edge_add_forwarded? Proxies pass these on unchecked, so none is believed. */
bool edge_writes_header(struct str name);
/* Remove the headers that the gateway's clients may not send. A gRPC call keeps those with '_'. */
void edge_drop_headers(const struct listener *l, const struct addr *peer, bool is_grpc,
                       struct http_head *h);
/* Put the client's address into those of EDGE_ADDRESS_HEADERS that a listed proxy has sent. It may
 * have passed them on from the client. */
void edge_correct_addresses(struct http_head *h, struct str ip);
/* Add x-real-ip, x-forwarded-host and forwarded. `ip` is the client's address. */
void edge_add_forwarded(struct http_head *h, struct str ip, bool is_https);
/* Remove the field `name` that edge_add_forwarded has put into `written`, from a head that shares
 * its fields. Istio writes none of them, so a route that adds one expects to be the only source. */
void edge_drop_forwarded(struct http_head *h, const struct http_head *written, struct str name);

/* Remove all headers with '_' in their names. */
void edge_drop_underscores(struct http_head *h);
/* Remove those of them that the request also has with '-'. */
void edge_drop_other_spellings(struct http_head *h);
/* Remove those of them that are other spellings of this name. */
void edge_drop_spellings_of(struct http_head *h, struct str name);
