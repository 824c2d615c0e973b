/* Answers Consul's DNS names from the listings.
 *
 *     [TAG.]NAME.service    addresses, or SRV records, of the instances that are not critical
 *     _NAME._TAG[.service]  the same; the tag _tcp means any
 *     HOST.node, HEX.addr   one address
 *
 * If no instance has an address, the host name of one is the answer, as an alias.
 * The datacenter, if any, and the domain follow. Names of unknown services, hosts and datacenters
 * are left to the nameserver, which may ask a Consul.
 *
 * Errors:  SERVFAIL while the instances are not known.
 * Threads: any.
 */
#pragma once

#include "cmd/agent/dns/dns.h"

struct consul_lookups;

struct consul_zone {
    struct dns_zone hooks;
    struct str domain; /* in lower case; empty: no name is answered */
    struct str datacenter;
    struct addr previous; /* the API of a Consul whose instances are added; family 0: none */
    bool merges;          /* else `previous` is asked only for its own servers */
    const char *resolv_conf;
    uint32_t mark;                  /* of the sockets towards `previous` */
    struct consul_lookups *lookups; /* NULL: host names are not resolved */
};

/* Write the answer to `message`, which was parsed as `q`, and return its size. Returns 0 for a name
 * that is not answered here, and while `w` waits. `all` is NULL while the agent has no listings. */
size_t consul_names_answer(const struct consul_zone *zone, const struct listings *all,
                           struct str message, const struct dns_query *q, struct search_wait *w,
                           uint8_t *out, size_t max);
/* The hook open_zone: consul_domain and consul_dns. It borrows the settings. */
struct dns_zone *consul_zone_open(const struct agent_settings *s, struct loop *loop);
