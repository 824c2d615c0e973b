/* The rules of callers that use the identity of a service of this host, beside the default
 * caller's.
 *
 * A cluster's connections, limits and health belong to its name, host-wide, so identical clusters
 * are shared. If a service's own DestinationRule yields a different cluster, the root snapshot
 * holds it under a longer name, while the service's routes keep the usual one.
 */
#include "mesh/snapshot/snapshot_print.h"

#include "mesh/base/mem.h"

/* Return the previous root's equal cluster, or else finish `c`. */
static struct cluster *reuse_or_finish(struct cluster *c, const struct snapshot *previous)
{
    struct cluster *old = previous ? map_get(&previous->by_cluster, c->name) : NULL;

    if (old && members_equal(&snapshot_cluster_shape, old, c)) {
        part_unref(c);
        return part_ref(old);
    }
    if (c->endpoints)
        endpoint_set_index(c->endpoints);
    return c;
}

static struct cluster *find_same(const struct snapshot *root, const struct cluster *c)
{
    struct cluster *other = map_get(&root->by_cluster, c->name);

    return other && members_equal(&snapshot_cluster_shape, other, c) ? other : NULL;
}

static void name_apart(struct cluster *c, struct str service)
{
    c->name = arena_printf(&c->part.arena, "%.*s|from %.*s", STR_ARG(c->name), STR_ARG(service));
    if (c->endpoints)
        c->endpoints->cluster = arena_str(&c->endpoints->part.arena, c->name);
}

/* Add each cluster of `rules` to the root. `names` are those that its routes use. */
static void join_clusters(struct snapshot *root, const struct snapshot *previous,
                          struct str service, struct snapshot *rules, struct str *names)
{
    for (size_t i = 0; i < rules->cluster_count; i++) {
        struct cluster *c = rules->clusters[i], *same = find_same(root, c);

        names[i] = arena_str(&rules->arena, c->name);
        if (same) {
            part_unref(c);
            rules->clusters[i] = part_ref(same);
            continue;
        }
        if (map_get(&root->by_cluster, c->name))
            name_apart(c, service);
        rules->clusters[i] = c = reuse_or_finish(c, previous);
        snapshot_add_cluster(root, part_ref(c));
        map_put(&root->by_cluster, c->name, c);
    }
}

static struct caller_key copy_key(struct arena *a, const struct caller_key *k)
{
    struct caller_key copy = *k;

    copy.user_name = arena_str(a, k->user_name);
    copy.unit = arena_str(a, k->unit);
    copy.other_users = ARENA_ARRAY(a, k->other_user_count + 1, uint32_t);
    for (size_t i = 0; i < k->other_user_count; i++)
        copy.other_users[i] = k->other_users[i];
    copy.containers = ARENA_ARRAY(a, k->container_count + 1, struct cidr);
    for (size_t i = 0; i < k->container_count; i++)
        copy.containers[i] = k->containers[i];
    return copy;
}

void snapshot_add_caller(struct snapshot *root, const struct snapshot *previous, struct str service,
                         const struct caller_key *who, struct snapshot *rules)
{
    struct str *names = ARENA_ARRAY(&rules->arena, rules->cluster_count + 1, struct str);
    struct telemetry_set *logs = &root->telemetry;

    join_clusters(root, previous, service, rules, names);
    snapshot_seal(rules, root);
    for (size_t i = 0; i < rules->cluster_count; i++)
        map_put(&rules->by_cluster, names[i], rules->clusters[i]);
    for (size_t i = 0; i < logs->log_count && i < rules->telemetry.log_count; i++)
        logs->logs[i].is_used |= rules->telemetry.logs[i].is_used;
    root->callers = mem_realloc(root->callers, (root->caller_count + 1) * sizeof(*root->callers));
    root->callers[root->caller_count++] =
        (struct caller_rules){.service = arena_str(&root->arena, service),
                              .identity = rules->default_identity,
                              .who = copy_key(&root->arena, who),
                              .rules = rules};
}
