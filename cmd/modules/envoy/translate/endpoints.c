/* Endpoint sets as ClusterLoadAssignments: a resource of their own, or within the cluster where
 * Envoy has to resolve names. */
#include "cmd/modules/envoy/translate/parts.h"

#include <stdlib.h>

#define WEIGHT_MAX       (1u << 30) /* of all endpoints together; Envoy adds them up in 32 bits */
#define NO_SPILL_PERCENT 200u       /* a priority keeps all calls unless most of it is ejected */

static const struct workload *named(const struct translator *t, const struct endpoint *e)
{
    return e->addr.family == ADDR_SOCKET
               ? map_get(&t->host_names, (struct str){(const char *)e->addr.ip, sizeof(e->addr.ip)})
               : NULL;
}

/* Endpoints whose host may be gone come after all others. */
static uint64_t rank_of(const struct endpoint *e)
{
    return (uint64_t)e->is_last_resort << 32 | e->priority;
}

static int by_rank_and_share(const void *x, const void *y)
{
    const struct endpoint *a = *(const struct endpoint *const *)x,
                          *b = *(const struct endpoint *const *)y;

    if (rank_of(a) != rank_of(b))
        return rank_of(a) < rank_of(b) ? -1 : 1;
    if (a->share != b->share)
        return a->share < b->share ? -1 : 1;
    return addr_order(&a->addr, &b->addr);
}

static void fill_endpoint(const struct translator *t, struct msg m, const struct endpoint *e,
                          uint64_t scale)
{
    const struct workload *w = named(t, e);
    struct str socket = e->is_mesh ? e->sni : STR(ENVOY_PLAINTEXT);

    if (w)
        envoy_host_address(msg_at(m, "endpoint.address"), w->dns_name, e->addr.port);
    else
        envoy_address(msg_at(m, "endpoint.address"), &e->addr, e->socket);
    msg_uint(m, "load_balancing_weight", MAX(e->weight / scale, 1));
    if (socket.n)
        msg_text(
            msg_entry(msg_at(m, "metadata.filter_metadata"), STR("envoy.transport_socket_match")),
            ENVOY_SOCKET_KEY, socket);
}

/* Localities have been turned into priorities and shares by the compiler; Envoy gets one locality
 * for each pair of these. */
void envoy_assignment(struct translator *t, struct msg m, const struct cluster *c,
                      const struct endpoint_set *set)
{
    const struct endpoint **sorted =
        ARENA_ARRAY(&t->arena, set->count + 1, const struct endpoint *);
    uint64_t total = 0, priority = 0;
    struct msg group = {0};

    for (size_t i = 0; i < set->count; i++) {
        sorted[i] = &set->endpoints[i];
        total += sorted[i]->weight;
    }
    if (envoy_avoids_by_default(c))
        msg_uint(m, "policy.overprovisioning_factor", NO_SPILL_PERCENT);
    qsort(sorted, set->count, sizeof(const struct endpoint *), by_rank_and_share);
    for (size_t i = 0; i < set->count; i++) {
        const struct endpoint *e = sorted[i];
        bool is_next_rank = i > 0 && rank_of(e) != rank_of(sorted[i - 1]);

        priority += is_next_rank;
        if (i == 0 || is_next_rank || e->share != sorted[i - 1]->share) {
            group = msg_at(m, "endpoints[]");
            msg_uint(group, "priority", priority);
            if (set->share_count) {
                msg_text(group, "locality.zone", arena_printf(&t->arena, "share-%u", e->share));
                msg_opt_uint(group, "load_balancing_weight", set->shares[e->share]);
            }
        }
        fill_endpoint(t, msg_at(group, "lb_endpoints[]"), e, total / WEIGHT_MAX + 1);
    }
}

void envoy_endpoints(struct translator *t, struct msg cluster, const struct cluster *c)
{
    const struct endpoint_set *set = c->endpoints;
    const struct workload *w = NULL;
    struct msg m;

    for (size_t i = 0; !w && i < set->count; i++)
        w = named(t, &set->endpoints[i]);
    if (w) {
        m = msg_extension(cluster, "cluster_type", "envoy.clusters.dns", MSG_DNS_CLUSTER);
        msg_bool(m, "all_addresses_in_single_endpoint", w->uses_first_address && set->count == 1);
        msg_word(m, "dns_lookup_family", "V4_PREFERRED");
        msg_bool(m, "respect_dns_ttl", true);
        msg_bool(cluster, ENVOY_WAITS_FOR_DNS, true);
        msg_text(cluster, "load_assignment.cluster_name", c->name);
        envoy_assignment(t, msg_at(cluster, "load_assignment"), c, set);
        return;
    }
    msg_word(cluster, "type", "EDS");
    msg_at(cluster, "eds_cluster_config"); /* config.c fills it when the cluster is complete */
    map_put(&t->assigned, c->name, map_get(&t->rules->by_cluster, set->cluster));
}
