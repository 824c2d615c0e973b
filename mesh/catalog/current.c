#include "mesh/catalog/current.h"

#include "mesh/document/decode.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_networks.h"

#define REPLACED_BYTES (1u << 20) /* at least so much may lie about before all is built anew */

void current_init(struct current *c)
{
    catalog_init(&c->catalog);
    arena_init(&c->index);
    registrations_init(&c->registrations);
    c->built_bytes = c->workload_room = 0;
    c->views = view_cache_new(&c->catalog, NULL);
}

void current_done(struct current *c)
{
    view_cache_free(c->views);
    catalog_done(&c->catalog);
    arena_done(&c->index);
    registrations_done(&c->registrations);
}

bool current_take_documents(struct current *c, const struct catalog_input *in, struct touched *touched)
{
    struct object_change change;
    struct arena a, index;

    arena_init(&a);
    object_change_find(c->catalog.objects, c->catalog.object_count, in->objects, in->object_count, &a, &change);
    if (touched_add_objects(touched, &c->catalog, &change) || !c->built_bytes) {
        arena_done(&a);
        return false;
    }
    arena_init(&index);
    catalog_take_objects(&c->catalog, in->objects, in->object_count, &index);
    c->catalog.revision = in->revision;
    view_cache_take_rules(c->views, &c->catalog, &change, touched);
    arena_done(&c->index);
    c->index = index;
    arena_done(&a);
    return true;
}

/* ---- some registrations have changed ---- */

struct old_addresses {
    const struct catalog *all;
    const struct catalog_input *in;
    const struct map *keys; /* of the services that are made anew */
};

/* A service keeps its own. */
static void vip_of(void *arg, struct str ns, struct str fqdn, struct addr *vip4, struct addr *vip6)
{
    const struct old_addresses *x = arg;
    struct arena a;
    struct str key;
    const struct service *s;

    arena_init(&a);
    key = model_service_key(&a, ns, fqdn);
    s = map_get(&x->all->by_service, key);
    *vip4 = s ? s->vip4 : (struct addr){0};
    *vip6 = s ? s->vip6 : (struct addr){0};
    if (!vip4->family && !vip6->family && map_get(x->keys, key))
        x->in->vip(x->in->vip_arg, ns, fqdn, vip4, vip6);
    arena_done(&a);
}

/* Views, names and rules go by the services that there are, and by what hosts of other networks see of them. */
static bool can_replace(const struct catalog *all, const struct catalog *part, const struct map *keys)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(keys, &i));) {
        const struct service *old = map_get(&all->by_service, e->key), *new = map_get(&part->by_service, e->key);

        if (!old != !new || (new && new->has_networks))
            return false;
    }
    return true;
}

static void list_workloads(struct current *c)
{
    struct catalog *all = &c->catalog;

    all->workload_count = 0;
    for (size_t i = 0; i < all->service_count; i++)
        all->workload_count += all->services[i]->workload_count;
    if (all->workload_count > c->workload_room) {
        c->workload_room = 2 * all->workload_count;
        all->workloads = ARENA_ARRAY(&all->arena, c->workload_room, struct workload *);
    }
    all->workload_count = 0;
    for (size_t i = 0; i < all->service_count; i++) {
        for (size_t k = 0; k < all->services[i]->workload_count; k++)
            all->workloads[all->workload_count++] = all->services[i]->workloads[k];
    }
}

static void replace(struct current *c, struct catalog *part, const struct map *keys, struct arena *a, struct touched *touched)
{
    struct service_change *changes = ARENA_ARRAY(a, keys->count + 1, struct service_change);
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(keys, &i));) {
        struct service *s = map_get(&c->catalog.by_service, e->key), *new = map_get(&part->by_service, e->key);

        if (!s)
            continue;
        changes[count++] = (struct service_change){s, !str_eq(s->members, new->members)};
        new->same_name = s->same_name;
        *s = *new;
    }
    arena_join(&c->catalog.arena, &part->arena);
    list_workloads(c);
    view_cache_take_services(c->views, &c->catalog, changes, count, touched);
}

bool current_take_registrations(struct current *c, const struct catalog_input *in, struct touched *touched)
{
    struct old_addresses old = {&c->catalog, in, NULL};
    struct registration_change change;
    struct catalog_input input;
    struct catalog part;
    struct map keys;
    struct arena a;
    bool done;

    if (!c->built_bytes || c->catalog.arena.bytes > 2 * c->built_bytes + REPLACED_BYTES || c->views->has_networks ||
        catalog_object(&c->catalog, KIND_MESH_NETWORKS, in->root_namespace, STR(MESH_NETWORKS_NAME)))
        return false;
    arena_init(&a);
    map_init(&keys);
    catalog_init(&part);
    registrations_follow(&c->registrations, in, &a, &change);
    done = registrations_part(&c->registrations, &change, in, &a, &input, &keys);
    if (done && change.count > 0) {
        old.keys = &keys;
        input.vip = vip_of;
        input.vip_arg = &old;
        catalog_build(&input, &part);
        done = can_replace(&c->catalog, &part, &keys);
        if (done)
            replace(c, &part, &keys, &a, touched);
    }
    c->catalog.revision = in->revision;
    catalog_done(&part);
    map_done(&keys);
    arena_done(&a);
    return done;
}

void current_build(struct current *c, const struct catalog_input *in, struct touched *touched)
{
    catalog_done(&c->catalog);
    arena_done(&c->index);
    arena_init(&c->index);
    catalog_init(&c->catalog);
    catalog_build(in, &c->catalog);
    c->built_bytes = c->catalog.arena.bytes;
    c->workload_room = c->catalog.workload_count;
    registrations_renew(&c->registrations, in);
    c->views = view_cache_new(&c->catalog, c->views);
    view_cache_renew(c->views, &c->catalog, touched);
}
