/* Filters with their configuration, in the order in which they run on a request or connection.
 *
 * Flow:      listeners and routes configure them; snapshot_seal() makes the lists, and
 *            proxy/http/filter.c merges the listener's list with the route's by kind.
 * Ownership: the part's arena.
 * Order:     as in Istio: authentication and authorization, with extensions
 *            (mesh/snapshot/extension.h) by their phase, then faults, CORS and rate limits.
 */
#pragma once

#include "mesh/base/base.h"

enum filter_kind {
    FILTER_EXTENSION_FIRST,
    FILTER_AUTHORIZER,
    FILTER_EXTENSION_AUTHN,
    FILTER_TOKEN,
    FILTER_EXTENSION_AUTHZ,
    FILTER_AUTHORIZATION,
    FILTER_EXTENSION, /* of the phases STATS and last */
    FILTER_FAULT,
    FILTER_CORS,
    FILTER_RATE_LIMIT,
    FILTER_KINDS
};

struct filter_instance {
    enum filter_kind kind;
    /* authorizer, token_rule, policy_set, route_fault, route_cors, limit, extension */
    const void *config;
    size_t count; /* the number of elements at `config` */
};

struct filter_list {
    struct filter_instance *items; /* by kind */
    size_t count;
};

struct listener;
struct vhost;

void listener_list_filters(struct listener *l);
void vhost_list_filters(struct vhost *v); /* of its routes */
