/* What Consul's names need besides the listings: the addresses of a host name, and the instances
 * that the previous Consul has of a service.
 *
 * Flow:      the first query waits for a look-up, whose result serves for a second.
 * Errors:    a look-up that fails keeps its former result.
 * Threads:   that of the DNS server.
 */
#pragma once

#include "cmd/modules/consul/agent/consul_names.h"
#include "mesh/catalog/listing.h"

struct loop;

struct consul_found {
    struct listed_instance *instances; /* for a host name, they have only `at` */
    size_t count;
    bool has_failed;
};

struct consul_lookups *consul_lookups_new(const struct consul_zone *zone, struct loop *loop);
void consul_lookups_free(struct consul_lookups *all); /* no wait may be left */
/* Returns NULL if `w` waits. The result is valid until the end of the turn. */
const struct consul_found *consul_lookups_find(struct consul_lookups *all, bool is_service,
                                               struct str name, struct search_wait *w);
