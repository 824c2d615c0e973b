#include "mesh/view/live_catalog.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/catalog/gateway_identities.h"
#include "mesh/catalog/parts.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_networks.h"

#define REPLACED_BYTES (1u << 20) /* garbage that is tolerated before a full rebuild */

void live_catalog_init(struct live_catalog *c, struct str domain)
{
    catalog_init(&c->catalog);
    c->objects = NULL;
    registrations_init(&c->registrations, domain);
    c->built_bytes = c->service_room = 0;
    c->views = view_cache_new(&c->catalog, NULL);
}

void live_catalog_done(struct live_catalog *c)
{
    view_cache_free(c->views);
    catalog_done(&c->catalog);
    mem_free(c->objects);
    registrations_done(&c->registrations);
}

/* ---- documents ---- */

static void keep_objects(struct live_catalog *c, const struct catalog_input *in)
{
    c->catalog.objects = c->objects =
        mem_realloc(c->objects, (in->object_count + 1) * sizeof(struct object *));
    c->catalog.object_count = in->object_count;
    if (in->object_count)
        memcpy(c->objects, in->objects, in->object_count * sizeof(struct object *));
}

static void update_documents(struct live_catalog *c, const struct catalog_input *in,
                             const struct object_change *change, struct change_set *touched)
{
    keep_objects(c, in);
    for (size_t i = 0; i < change->gone_count; i++)
        catalog_index_object(&c->catalog, change->gone[i], false);
    for (size_t i = 0; i < change->come_count; i++)
        catalog_index_object(&c->catalog, change->come[i], true);
    c->catalog.revision = in->revision;
    view_cache_update_documents(c->views, &c->catalog, change, touched);
}

static bool has_service(struct object *const *list, size_t count)
{
    bool has = false;

    for (size_t i = 0; i < count && !has; i++)
        has = change_set_affects_services(list[i]);
    return has;
}

/* ---- services ---- */

struct old_addresses {
    const struct catalog *all;
    const struct catalog_input *in;
    const struct map *keys; /* of the services that are rebuilt */
};

/* An existing service keeps its virtual addresses. */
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

static struct str name_of(const struct catalog *all, const struct service *s, struct arena *a)
{
    return model_fqdn(a, s->fqdn, s->ns, all->domain);
}

static bool has_namesake(const struct catalog *c, const struct service *s, struct arena *a)
{
    const struct service *first = map_get(&c->services_by_fqdn, name_of(c, s, a));

    return first && (first != s || first->same_name);
}

/* A full rebuild is needed if hosts see a service in different ways, or if it is added or removed
 * while another has its name, because their order matters. */
static bool can_replace(const struct catalog *all, const struct catalog *part,
                        const struct map *keys, struct arena *a)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(keys, &i));) {
        const struct service *old = map_get(&all->by_service, e->key),
                             *new = map_get(&part->by_service, e->key);

        if (new && (new->has_networks || new->has_private_workloads))
            return false;
        if (!old != !new &&
            (has_namesake(all, old ? old : new, a) || has_namesake(part, old ? old : new, a)))
            return false;
    }
    return true;
}

static void add_service(struct live_catalog *c, struct service *s, struct arena *a)
{
    struct catalog *all = &c->catalog;

    if (all->service_count == c->service_room) {
        struct service **more = ARENA_ARRAY(
            &all->arena, c->service_room = 2 * all->service_count + 1, struct service *);

        memcpy(more, all->services, all->service_count * sizeof(struct service *));
        all->services = more;
    }
    s->same_name = NULL;
    all->services[all->service_count++] = s;
    map_put(&all->by_service, s->key, s);
    map_put(&all->services_by_fqdn, name_of(all, s, a), s);
}

static void remove_service(struct catalog *all, const struct service *s, struct arena *a)
{
    size_t i = 0;

    while (all->services[i] != s)
        i++;
    all->service_count--;
    memmove(&all->services[i], &all->services[i + 1],
            (all->service_count - i) * sizeof(struct service *));
    map_del(&all->by_service, s->key);
    map_del(&all->services_by_fqdn, name_of(all, s, a));
}

static void replace(struct live_catalog *c, struct catalog *part, const struct map *keys,
                    struct arena *a, struct change_set *touched)
{
    struct service_change *changes = ARENA_ARRAY(a, keys->count + 1, struct service_change);
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(keys, &i));) {
        struct service *s = map_get(&c->catalog.by_service, e->key),
                       *new = map_get(&part->by_service, e->key);

        if (s && new) {
            changes[count++] = (struct service_change){
                .service = s, .has_other_members = !str_eq(s->members, new->members)};
            new->same_name = s->same_name;
            *s = *new;
        } else if (new) {
            changes[count++] = (struct service_change){.service = new};
            add_service(c, new, a);
        } else if (s) {
            changes[count++] = (struct service_change){.service = s, .is_gone = true};
            remove_service(&c->catalog, s, a);
        }
    }
    arena_join(&c->catalog.arena, &part->arena);
    touched->affects_reserves |= count > 0;
    view_cache_update_services(c->views, &c->catalog, changes, count, touched);
}

static bool update_services(struct live_catalog *c, const struct catalog_input *in,
                            const struct object_change *change, struct change_set *touched)
{
    struct map keys;
    struct old_addresses old = {&c->catalog, in, &keys};
    struct catalog_input input;
    struct catalog part;
    struct arena a;
    bool done;

    if (c->catalog.arena.bytes > 2 * c->built_bytes + REPLACED_BYTES || c->views->has_variants ||
        catalog_object(&c->catalog, KIND_MESH_NETWORKS, in->root_namespace,
                       STR(MESH_NETWORKS_NAME)))
        return false;
    arena_init(&a);
    map_init(&keys);
    catalog_init(&part);
    done = registrations_part(&c->registrations, change, in, &a, &input, &keys);
    if (done) {
        input.vip = vip_of;
        input.vip_arg = &old;
        catalog_build(&input, &part);
        done = can_replace(&c->catalog, &part, &keys, &a);
    }
    if (done) {
        replace(c, &part, &keys, &a, touched);
        registrations_settle(&c->registrations);
    }
    catalog_done(&part);
    map_done(&keys);
    arena_done(&a);
    return done;
}

/* ---- updates ---- */

static bool has_gateway(struct object *const *list, size_t count)
{
    bool has = false;

    for (size_t i = 0; i < count && !has; i++)
        has = list[i]->meta.kind->id == KIND_GATEWAY;
    return has;
}

static uint64_t digest_routes(const struct catalog_input *in, struct object *const *list,
                              size_t count)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < count; i++) {
        if (list[i]->meta.kind->id == KIND_VIRTUAL_SERVICE)
            sum += gateway_identities_digest(in, list[i]);
    }
    return sum;
}

/* Hosts get the identities of the gateways. A Gateway can be the first or last to select one,
 * and a route the first or last to lead from one to a namespace. */
static bool changes_gateways(const struct live_catalog *c, const struct catalog_input *in,
                             const struct object_change *change, struct arena *a)
{
    struct catalog_input all;

    if (!has_gateway(change->gone, change->gone_count) &&
        !has_gateway(change->come, change->come_count) &&
        (c->catalog.namespace_gateways.n == 0 ||
         digest_routes(in, change->gone, change->gone_count) ==
             digest_routes(in, change->come, change->come_count)))
        return false;
    registrations_all(&c->registrations, in, a, &all);
    return !str_eq(gateway_identities_list(&all, GATEWAY_OF_MESH, a),
                   c->catalog.gateway_identities) ||
           !str_eq(gateway_identities_list(&all, GATEWAY_OF_NAMESPACE, a),
                   c->catalog.namespace_gateways);
}

bool live_catalog_update(struct live_catalog *c, const struct catalog_input *in,
                         struct change_set *touched)
{
    struct object_change change = {0};
    struct arena a;
    bool done;

    arena_init(&a);
    object_change_find(c->objects, c->catalog.object_count, in->objects, in->object_count, &a,
                       &change);
    touched->affects_reserves |= c->registrations.changes != NULL;
    done = !change_set_add_objects(touched, &c->catalog, &change) && c->built_bytes;
    if (done && changes_gateways(c, in, &change, &a)) {
        touched->all = true;
        done = false;
    }
    if (done) {
        bool has_documents = has_service(change.gone, change.gone_count) ||
                             has_service(change.come, change.come_count);

        update_documents(c, in, &change, touched);
        if (has_documents || c->registrations.changes)
            done = update_services(c, in, &change, touched);
        if (has_documents) /* an operator waits for these */
            change_set_hasten(touched);
        /* view_cache_renew finds only what registrations change */
        touched->all |= has_documents && !done;
        view_cache_note_change(c->views, touched);
    }
    arena_done(&a);
    return done;
}

void live_catalog_build(struct live_catalog *c, const struct catalog_input *in,
                        struct change_set *touched)
{
    struct catalog_input input;
    struct arena a;

    catalog_done(&c->catalog);
    catalog_init(&c->catalog);
    arena_init(&a);
    registrations_all(&c->registrations, in, &a, &input);
    catalog_build(&input, &c->catalog);
    registrations_settle(&c->registrations);
    arena_done(&a);
    keep_objects(c, in);
    c->catalog.workloads = NULL;
    c->catalog.workload_count = 0;
    c->built_bytes = c->catalog.arena.bytes;
    c->service_room = c->catalog.service_count;
    c->views = view_cache_new(&c->catalog, c->views);
    view_cache_renew(c->views, &c->catalog, touched);
}
