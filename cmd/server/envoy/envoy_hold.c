/* What an Envoy gets while the server holds back its rules (cmd/server/session/hold.h): the
 * certificates and revocations of the mesh, and the instances that hosts have registered. It cannot
 * say which rules it has, so it gets nothing until a server that starts knows about the hold. */
#include "cmd/server/envoy/envoy_parts.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/hold.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/kinds.h"

#define ALL_TYPES (BIT(XDS_TYPES) - 1)

unsigned envoy_held_types(const struct envoy *e)
{
    if (!e->has_config || hold_is_starting(e->server))
        return ALL_TYPES;
    return hold_is_on(e->server) ? ALL_TYPES & ~(BIT(XDS_SECRET) | BIT(XDS_ENDPOINTS)) : 0;
}

/* The name of a cluster ends with "|FQDN". Documents decide on the endpoints of other services. */
static bool has_only_instances(const struct catalog *c, struct str cluster)
{
    const struct service *s;
    struct str part;

    while (str_cut(&cluster, '|', &part))
        continue;
    s = map_get(&c->services_by_fqdn, cluster);
    if (!s || s->same_name || s->since_s || catalog_object(c, KIND_SERVICE, s->ns, s->name))
        return false;
    for (size_t i = 0; i < s->workload_count; i++) {
        if (s->workloads[i]->host_id.n == 0)
            return false;
    }
    return s->workload_count > 0;
}

bool envoy_is_held(const struct envoy *e, enum xds_type type, struct str name)
{
    if (!hold_is_on(e->server))
        return false;
    if (!map_get(&e->rollout.offers[type], name))
        return true;
    if (type == XDS_SECRET)
        return !str_starts(name, STR("spiffe://")) && !str_eq(name, STR(ENVOY_MESH_ROOTS));
    return type != XDS_ENDPOINTS || !has_only_instances(publish_catalog(e->server->publish), name);
}
