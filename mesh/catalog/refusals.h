/* The callers that the policies of a service refuse by their identity.
 *
 * A call without the mesh's mutual TLS has no identity, so the called agent cannot apply such a
 * rule. If a document makes a host call a service in that way, the host therefore gets the resource
 * REFUSALS_PREFIX + the service's key, and fails the calls of those whom a rule names. The resource
 * has only what the rules say about identities, because their other values may be secrets.
 *
 * Flow:      mesh/view/view_refusals.c writes it, and mesh/compile/refused_callers.c reads it.
 * Limits:    if it would exceed LIMIT_RESOURCE_BYTES, it refuses every caller.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/format/json_writer.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/object.h"

#define REFUSALS_PREFIX "refusals/"

/* The workloads of a service to which a rule applies. */
struct refusal_place {
    const struct object *policy;
    struct str *ports; /* names of the service's ports */
    size_t port_count;
};

/* Is it an AuthorizationPolicy with a value that refuses an identity? */
bool refusals_are_in(const struct object *o);
/* May the rule match at this port of a workload with these labels? */
bool refusals_rule_has_port(const struct authz_rule *r, const struct labels *labels, uint16_t port);
/* Write an item for each source of the rule by which a caller gains if it has no identity. */
void refusals_write_rule(const struct refusal_place *at, const struct authz_rule *r,
                         struct json_writer *w);
/* Write an item that refuses every caller. */
void refusals_write_everybody(const struct refusal_place *at, struct json_writer *w);
