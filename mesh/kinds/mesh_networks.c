#include "mesh/kinds/mesh_networks.h"

#include <stdlib.h>

#include "mesh/base/addr.h"
#include "mesh/base/array.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/kinds/check.h"

static int check_address(struct str s, struct err *err)
{
    struct addr ip;

    if (addr_parse_ip(s, &ip) || common_check_host(s, err) == 0)
        return 0;
    return err_set(err, ERR_INVALID, "\"%.*s\" is neither an IP address nor a host name",
                   STR_ARG(s));
}

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

static const struct field endpoints_fields[] = {
    {"fromCidr", FIELD_STRING, SCHEMA_AT(network_endpoints, range), .check = common_check_cidr, .oneof = "endpoints",
     .meaning = "Addresses of the network, such as 10.1.0.0/16. Hosts and WorkloadEntries that name a network themselves stay in theirs."},
    {"fromRegistry", FIELD_ANY, .oneof = "endpoints",
     SCHEMA_UNSUPPORTED("all hosts are in one registry; use fromCidr, or network in agent.ini of the hosts"),
     .meaning = "All endpoints of a cluster."},
};
static SCHEMA(endpoints_schema, "NetworkEndpoints", network_endpoints, endpoints_fields);

static const struct field gateway_fields[] = {
    {"registryServiceName", FIELD_STRING, SCHEMA_AT(declared_gateway, service), .check = common_check_full_host, .oneof = "gw",
     .meaning = "A gateway of the mesh by its name, NAME.NAMESPACE.svc.cluster.local, or a service that selects gateways."},
    {"address", FIELD_STRING, SCHEMA_AT(declared_gateway, address), .check = check_address, .oneof = "gw",
     .meaning = "IP address or host name where other networks get in, such as that of a load balancer before the gateways."},
    {"port", FIELD_UINT32, SCHEMA_AT(declared_gateway, port), SCHEMA_BOUNDS(1, 65535), .flags = FIELD_REQUIRED | FIELD_BOUNDED,
     .meaning = "Its port, where a Gateway has a server of AUTO_PASSTHROUGH."},
    {"locality", FIELD_STRING, SCHEMA_AT(declared_gateway, locality),
     .meaning = "Where callers take what is behind it to be; where the workloads are when not given."},
};
static SCHEMA(gateway_schema_of_network, "IstioNetworkGateway", declared_gateway, gateway_fields);

static const struct field network_fields[] = {
    {"endpoints", FIELD_MESSAGES, SCHEMA_LIST(declared_network, endpoints), .message = &endpoints_schema,
     .meaning = "What belongs to it, beside the hosts that say so themselves."},
    {"gateways", FIELD_MESSAGES, SCHEMA_LIST(declared_network, gateways), .message = &gateway_schema_of_network,
     .meaning = "Where other networks get in; the registered gateways of the network when not given."},
};
static SCHEMA(network_schema, "Network", declared_network, network_fields);

static const struct field fields[] = {
    {"networks", FIELD_NAMED_MESSAGES, SCHEMA_LIST(mesh_networks, networks), .message = &network_schema, .flags = FIELD_REQUIRED,
     .meaning = "The networks by their names."},
};
SCHEMA(mesh_networks_schema, "MeshNetworks", mesh_networks, fields);

/* clang-format on */

struct range {
    struct cidr block;
    const struct network_endpoints *written;
    struct str network;
    size_t position; /* in the document */
};

/* A range comes right before those that it contains. */
static int compare_ranges(const void *x, const void *y)
{
    const struct range *a = x, *b = y;
    int order = addr_order(&a->block.base, &b->block.base);

    if (order == 0)
        order = a->block.bits - b->block.bits;
    return order ? order : (a->position > b->position) - (a->position < b->position);
}

static void report_overlap(const struct check *c, const struct range *x, const struct range *y)
{
    const struct range *first = x->position < y->position ? x : y, *later = first == x ? y : x;

    if (str_eq(x->network, y->network))
        return;
    if (x->block.bits == y->block.bits)
        FAIL(c, later->written->node, FIND_DUPLICATE, "%.*s belongs to the network %.*s already",
             STR_ARG(later->written->range), STR_ARG(first->network));
    else
        WARN(c, later->written->node,
             "%.*s overlaps with %.*s of the network %.*s: the narrower one counts",
             STR_ARG(later->written->range), STR_ARG(first->written->range),
             STR_ARG(first->network));
}

/* Ranges of different networks should not overlap; where they do, the narrowest one counts. */
static void check_ranges(const struct check *c, const struct mesh_networks *m)
{
    const struct range *around[129]; /* one for each length of a prefix, the widest first */
    size_t count = 0, cap = 0, depth = 0;
    struct range *all = NULL;

    for (size_t i = 0; i < m->networks_count; i++) {
        for (size_t k = 0; k < m->networks[i].value.endpoints_count; k++) {
            struct range r = {.written = &m->networks[i].value.endpoints[k],
                              .network = m->networks[i].key,
                              .position = count};

            if (cidr_parse(r.written->range, &r.block)) /* else reported, or not a range */
                ARRAY_PUSH(all, count, cap, r);
        }
    }
    if (count > 0)
        qsort(all, count, sizeof(*all), compare_ranges);
    for (size_t i = 0; i < count; i++) {
        while (depth > 0 && !cidr_has(&around[depth - 1]->block, &all[i].block.base))
            depth--;
        for (size_t k = 0; k < depth; k++)
            report_overlap(c, around[k], &all[i]);
        if (depth == 0 || around[depth - 1]->block.bits < all[i].block.bits)
            NEXT_SLOT(around, depth, COUNT(around)) = &all[i];
    }
    mem_free(all);
}

static void check_network(const struct check *c, const struct mesh_networks *m, size_t i)
{
    const struct declared_network *n = &m->networks[i].value;

    if (!n->node)
        return;
    if (n->endpoints_count + n->gateways_count == 0)
        WARN(c, n->node, "a network without endpoints and gateways changes nothing");
    for (size_t k = 0; k < n->gateways_count; k++) {
        if (check_absent(n->gateways[k].node, "address") &&
            check_absent(n->gateways[k].node, "registryServiceName"))
            FAIL(c, n->gateways[k].node, FIND_REQUIRED,
                 "a gateway needs address or registryServiceName");
    }
}

void mesh_networks_validate(const struct check *c, const void *spec)
{
    const struct mesh_networks *m = spec;

    if (!str_eq(c->m->name, STR(MESH_NETWORKS_NAME)))
        FAIL(c, NULL, FIND_ENVELOPE,
             "the MeshNetworks are named " MESH_NETWORKS_NAME ", not \"%.*s\"",
             STR_ARG(c->m->name));
    for (size_t i = 0; i < m->networks_count; i++)
        check_network(c, m, i);
    check_ranges(c, m);
}
