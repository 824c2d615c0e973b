/* Declarations that the files of the catalog share. Other modules use mesh/catalog/catalog.h and
 * mesh/schema/model.h.
 *
 * Flow:      catalog.c makes services and workloads from documents and registrations, and index.c
 *            indexes them. network.c computes how a host reaches other networks, and policy.c which
 *            workloads a policy selects. mesh/view picks what one agent sees; resources.c holds it
 *            on the agent.
 */
#pragma once

#include "mesh/catalog/catalog.h"

/* ---- index.c ---- */

void catalog_index(struct catalog *c); /* after all services and workloads are added */

/* Store the documents, oldest first, and index them. */
void catalog_set_objects(struct catalog *c, struct object *const *objects, size_t count);
/* Add a document to the indexes, or remove it. The caller maintains the list of objects. */
void catalog_index_object(struct catalog *c, struct object *o, bool is_added);

/* An iterator over the rules for a host, in no order. A rule appears once for each of its hosts
 * that matches. */
struct concerned {
    const struct catalog *all;
    struct str fqdn;
    struct multimap_list rest;
    size_t next_wild;
};

struct concerned catalog_rules_of(const struct catalog *all, struct str fqdn);
const struct object *catalog_next_rule(struct concerned *c); /* NULL at the end */

/* ---- network.c ---- */

struct local_service;

/* Find the gateways of all networks. The objects must be in the catalog. */
void catalog_find_gateways(struct catalog *c, const struct catalog_input *in);
/* Set `is_refusing`, once those that MeshNetworks declares have been added. */
void catalog_mark_refusing_gateways(struct catalog *c, const struct catalog_input *in);
struct str catalog_network_of(const struct viewer *v);
/* Report whether the host is a relay, which needs the gateways of other networks. */
bool catalog_is_relay(const struct viewer *v);
/* Return a service's workloads as hosts of `network` reach them: gateways replace the remote ones.
 * The array is in `a`, or is the service's own. */
struct workload **catalog_reach(const struct catalog *all, const struct service *s,
                                struct str network, struct arena *a, size_t *count);

/* ---- sync_write.c ---- */

/* The lists of a resource of endpoints, in their order. An agent ignores those that it lacks.
 */
enum endpoint_list {
    ENDPOINTS_ADDRESSED,
    ENDPOINTS_NAMED,
    ENDPOINTS_UNHEALTHY,
    ENDPOINTS_WITHDRAWN,
    ENDPOINTS_UNLISTED
};

enum endpoint_list catalog_endpoint_list(const struct workload *w);

/* ---- resources.c ---- */

struct resource;
struct resources;

/* A decoded service, document or list of endpoints, shared by the catalogs with the resource. */
struct read_resource {
    /* for a service, its first block follows the struct and usually suffices */
    struct arena arena;
    struct service *service;
    struct object *object;
    struct workload **workloads; /* if it is neither of these */
    size_t workload_count;
};

/* Return the resources of by_key, sorted by key. The caller frees the array. */
struct resource **resources_sorted(const struct resources *r);

/* ---- sync.c ---- */

/* Decode a resource "service/...". The result borrows from it. Returns false if it is malformed. */
bool catalog_read_service(const struct resource *r, struct arena *a, struct service *out);
