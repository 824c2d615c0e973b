/* Answers Consul's DNS names from the listings.
 *
 *     [TAG.]NAME.service    addresses, or SRV records, of the instances that are not critical
 *     _NAME._TAG[.service]  the same; the tag _tcp means any
 *     HOST.node, HEX.addr   one address
 *
 * The datacenter, if any, and the domain follow. Names of unknown services, hosts and datacenters
 * are left to the nameserver, which may ask a Consul.
 *
 * Errors:  SERVFAIL while the instances are not known.
 * Threads: any.
 */
#pragma once

#include "mesh/base/str.h"

struct dns_query;
struct listings;

struct consul_zone {
    struct str domain; /* in lower case; empty: no name is answered */
    struct str datacenter;
};

/* Write the answer to `message`, which was parsed as `q`, and return its size. Returns 0 for a name
 * that is not answered here. `all` is NULL while the agent has no listings. */
size_t consul_names_answer(const struct consul_zone *zone, const struct listings *all,
                           struct str message, const struct dns_query *q, uint8_t *out, size_t max);
