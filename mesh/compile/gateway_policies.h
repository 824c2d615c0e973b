/* The AuthorizationPolicies and RateLimits of each listener of a gateway.
 *
 * A gateway has a listener for each TLS server. Each gets only the documents that can match there,
 * so that N sites with a policy each cost N rules, and not N * N.
 *
 * Ownership: the compiler's temporary arena.
 */
#pragma once

#include "mesh/compile/parts.h"

struct gateway_policies;
struct gateway_server;

/* What distinguishes one listener. */
struct listener_scope {
    const struct gateway_server *server; /* of a chain; NULL: the listener of the port */
    const struct object *gateway;        /* that has the server */
    const struct str *routes;            /* of a chain: the names of its http rules */
    size_t route_count;
};

struct gateway_policies *gateway_policies_list(struct compiler *b, const struct local_service *s);
/* Give the listener its rate limits, authorizers and policies. */
void gateway_policies_compile(struct gateway_policies *all, const struct listener_scope *scope,
                              struct listener *l);
