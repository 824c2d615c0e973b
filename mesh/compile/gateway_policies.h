/* The AuthorizationPolicies, JWT rules and RateLimits of each listener of a gateway.
 *
 * A gateway has a listener for each TLS server. Each gets only the documents that can match there,
 * and all share what holds for their whole port. So N sites with a policy each cost N rules, and
 * not N * N.
 *
 * Ownership: the compiler's temporary arena, and what gateway_policies_done releases.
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
void gateway_policies_done(struct gateway_policies *all);
/* Return a digest of what the next function would give to a listener with the kind, address and
 * protocol of `l`, or 0. It uses the compiler's inputs. */
uint64_t gateway_policies_digest(struct gateway_policies *all, const struct listener_scope *scope,
                                 const struct listener *l);
/* Give the listener its rate limits, authorizers, JWT rules and policies. The listeners of one port
 * should follow each other. */
void gateway_policies_compile(struct gateway_policies *all, const struct listener_scope *scope,
                              struct listener *l);
