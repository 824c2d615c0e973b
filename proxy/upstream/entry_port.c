#include "proxy/upstream/entry_port.h"

#include "mesh/base/map.h"
#include "mesh/snapshot/directory.h"
#include "mesh/snapshot/snapshot.h"

/* A connectTimeout or maxConnections of its own would not apply to a handshake that waits. */
static bool clusters_keep(const struct snapshot *s, const struct weighted_cluster *list,
                          size_t count)
{
    const struct cluster *plain = snapshot_cluster(s, STR("PassthroughCluster"));

    for (size_t i = 0; i < count; i++) {
        const struct cluster *c = snapshot_cluster(s, list[i].cluster);

        if (!c || !plain || c->kind != CLUSTER_ORIGINAL_DST || c->target_port || c->named_port ||
            c->connect_timeout_ms != plain->connect_timeout_ms ||
            c->limits.connections != plain->limits.connections)
            return false;
    }
    return count > 0;
}

/* The callers of a service in the directory connect to its virtual address. A route of a document
 * may answer, retry or give up by itself. */
static bool vhost_keeps(const struct snapshot *s, const struct vhost *v)
{
    struct directory_entry listed;

    if (v->domain_count > 0 && directory_find(s->directory, v->domains[0], &listed))
        return true;
    for (size_t i = 0; i < v->route_count; i++) {
        const struct route *r = &v->routes[i];

        if (r->action != ROUTE_FORWARD || r->document.n > 0 ||
            !clusters_keep(s, r->clusters, r->cluster_count))
            return false;
    }
    return true;
}

static bool listener_keeps(const struct snapshot *s, const struct listener *l)
{
    for (size_t i = 0; i < l->tcp_count; i++) {
        const struct tcp_route *r = &l->tcp[i];

        if (r->pending.n > 0 || !clusters_keep(s, r->clusters, r->cluster_count))
            return false;
    }
    for (size_t i = 0; l->http && i < l->http->vhost_count; i++) {
        if (!vhost_keeps(s, l->http->vhosts[i]))
            return false;
    }
    return true;
}

static bool rules_keep(const struct snapshot *s, const struct addr *to, struct map *judged)
{
    static bool verdicts[] = {false, true};
    const struct listener *l = snapshot_outbound(s, to);
    const void *const both[] = {s, l};
    const struct str key = {(const char *)both, sizeof(both)};
    bool *keeps;

    if (s->unknown || !l || l->is_pending || l->block_bits || !addr_is_any(&l->at))
        return false;
    keeps = map_get(judged, key);
    if (!keeps) {
        keeps = &verdicts[listener_keeps(s, l)];
        map_put(judged, key, keeps);
    }
    return *keeps;
}

bool entry_port_keeps_destination(const struct snapshot *s, const struct addr *to,
                                  struct map *judged)
{
    if (addr_is_virtual(to) || !rules_keep(s, to, judged))
        return false;
    for (size_t i = 0; i < s->caller_count; i++) {
        if (!rules_keep(s->callers[i].rules, to, judged))
            return false;
    }
    return true;
}
