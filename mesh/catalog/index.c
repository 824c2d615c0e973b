/* What is looked for in a catalog, found without going through all of it: documents by name, rules by host, services by
 * name, workloads by service. */
#include "mesh/catalog/parts.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/document/decode.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/object.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/expr/match.h"

#define KEY_MAX 512u /* longer names than fit there are none's */

/* ---- documents ---- */

/* Empty: no document may be called that. */
static struct str object_key(char *text, unsigned kind, struct str ns, struct str name)
{
    const size_t bytes = ns.n + name.n + 2;

    if (bytes > KEY_MAX)
        return STR_NONE;
    text[0] = (char)kind;
    if (ns.n > 0)
        memcpy(text + 1, ns.p, ns.n);
    text[ns.n + 1] = '/';
    if (name.n > 0)
        memcpy(text + ns.n + 2, name.p, name.n);
    return (struct str){text, bytes};
}

static void index_name(struct catalog *c, struct object *o, bool is_added)
{
    char text[KEY_MAX];
    struct str key = object_key(text, o->meta.kind->id, o->meta.ns, o->meta.name);
    const struct object *first = map_get(&c->objects_by_name, key);

    if (is_added && key.n && !first)
        map_put(&c->objects_by_name, key, o);
    else if (!is_added && first == o)
        map_del(&c->objects_by_name, key);
}

void catalog_add_object(struct catalog *c, struct object *o)
{
    c->objects[c->object_count++] = o;
    index_name(c, o, true);
}

const struct object *catalog_object(const struct catalog *c, unsigned kind, struct str ns, struct str name)
{
    char text[KEY_MAX];
    struct str key = object_key(text, kind, ns, name);

    return key.n ? map_get(&c->objects_by_name, key) : NULL;
}

const struct mesh_config *catalog_mesh_config(const struct catalog *c)
{
    const struct object *o = catalog_object(c, KIND_MESH_CONFIG, c->root_namespace, STR(MESH_CONFIG_NAME));

    return o ? o->spec : NULL;
}

/* ---- workloads, rules, services ---- */

/* A view asks for the workloads and rules of each service that it wants: it must not go through all
 * of them for each. */
static void index_workloads(struct catalog *c)
{
    struct workload **room = ARENA_ARRAY(&c->arena, c->workload_count + 1, struct workload *);

    for (size_t i = 0; i < c->workload_count; i++) {
        struct service *s = map_get(&c->by_service, c->workloads[i]->service);

        if (s)
            s->workload_count++;
    }
    for (size_t i = 0; i < c->service_count; i++) {
        c->services[i]->workloads = room;
        room += c->services[i]->workload_count;
        c->services[i]->workload_count = 0;
    }
    for (size_t i = 0; i < c->workload_count; i++) {
        struct service *s = map_get(&c->by_service, c->workloads[i]->service);

        if (!s)
            continue;
        s->workloads[s->workload_count++] = c->workloads[i];
        s->has_networks |= c->workloads[i]->network.n > 0;
        s->has_private_workloads |= c->workloads[i]->export_to.n > 0;
    }
}

static void index_rule(struct catalog *c, struct str host, struct object *o, bool is_added)
{
    _Alignas(max_align_t) char room[2 * KEY_MAX];
    struct arena a;

    arena_init_with(&a, room, sizeof(room));
    host = model_fqdn(&a, host, o->meta.ns, c->domain);
    multimap_set(str_has(host, '*') ? &c->wild_rules : &c->rules_by_host, host, o, is_added);
    arena_done(&a);
}

void catalog_index_object(struct catalog *c, struct object *o, bool is_added)
{
    const struct virtual_service *vs = o->spec;
    const struct destination_rule *dr = o->spec;

    index_name(c, o, is_added);
    if (o->meta.kind->id == KIND_DESTINATION_RULE)
        index_rule(c, dr->host, o, is_added);
    for (size_t i = 0; o->meta.kind->id == KIND_VIRTUAL_SERVICE && i < vs->hosts_count; i++)
        index_rule(c, vs->hosts[i], o, is_added);
}

void catalog_set_objects(struct catalog *c, struct object *const *objects, size_t count)
{
    c->objects = ARENA_ARRAY(&c->arena, count + 1, struct object *);
    for (size_t i = 0; i < count; i++) {
        c->objects[c->object_count++] = objects[i];
        catalog_index_object(c, objects[i], true);
    }
    qsort(c->objects, c->object_count, sizeof(struct object *), object_compare_age);
}

/* Services of one name stand in one list, in their order. */
static void index_names(struct catalog *c)
{
    for (size_t i = c->service_count; i > 0; i--) {
        struct service *s = c->services[i - 1];
        struct str name = model_fqdn(&c->arena, s->fqdn, s->ns, c->domain);

        s->same_name = map_get(&c->services_by_fqdn, name);
        map_put(&c->services_by_fqdn, name, s);
    }
}

void catalog_index(struct catalog *c)
{
    index_workloads(c);
    index_names(c);
}

struct concerned catalog_rules_of(const struct catalog *all, struct str fqdn)
{
    return (struct concerned){all, fqdn, multimap_get(&all->rules_by_host, fqdn), 0};
}

const struct object *catalog_next_rule(struct concerned *c)
{
    const size_t length = c->fqdn.n;
    char key[KEY_MAX];

    /* "*.b.c" of "a.b.c", "*b.c", "*.c", "*c" and "*" */
    while (c->rest.count == 0 && c->all->wild_rules.lists.count > 0 && c->next_wild < length) {
        const struct str suffix = str_sub(c->fqdn, ++c->next_wild, length);

        if (suffix.n >= sizeof(key))
            continue;
        key[0] = '*';
        memcpy(key + 1, suffix.p, suffix.n);
        c->rest = multimap_get(&c->all->wild_rules, (struct str){key, suffix.n + 1});
    }
    return c->rest.count ? c->rest.items[--c->rest.count] : NULL;
}
