/* Who has sent a request to Consul's API: a program of this host, or else a container. */
#pragma once

#include "mesh/os/local_address.h"
#include "proxy/rpc/serve.h"

static inline bool consul_client_is_local(const struct serve_request *r)
{
    return addr_is_loopback(&r->peer) || local_address_exists(&r->peer);
}

static inline bool consul_client_reads(const struct serve_request *r)
{
    return str_eq(r->method, STR("GET")) || str_eq(r->method, STR("HEAD"));
}

/* Report whether the client could not call the Consul at `previous` by itself. That Consul may give
 * its keys and its configuration to anybody who reaches it. */
static inline bool consul_previous_is_hidden(const struct addr *previous,
                                             const struct serve_request *r)
{
    return addr_is_loopback(previous) && !consul_client_is_local(r);
}
