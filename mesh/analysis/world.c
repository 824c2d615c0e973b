/* One run of the analysis: the documents, and the change under examination. */
#include "mesh/analysis/parts.h"

#include "mesh/base/map.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/namespace_list.h"

void world_init(struct world *w, const struct validate_index *x, const struct validate_scope *scope)
{
    *w = (struct world){.index = x, .scope = scope, .root_namespace = STR("istio-system")};
    if (scope && scope->root_namespace)
        w->root_namespace = str_from(scope->root_namespace);
}

void world_done(struct world *w)
{
    map_done(&w->lost_hosts);
    map_done(&w->places);
    map_done(&w->services);
    map_done(&w->workloads.namespaces);
    multimap_done(&w->workloads.by_key);
    arena_done(&w->scratch);
}

struct multimap_list world_of_kind(const struct world *w, enum kind_id kind)
{
    const struct kind *k = kind_get(kind);

    return k ? multimap_get(&w->index->by_kind, str_from(k->name)) : (struct multimap_list){0};
}

const struct object *world_find(struct world *w, enum kind_id kind, struct str ns, struct str name)
{
    const struct object_meta m = {.kind = kind_get(kind), .ns = ns, .name = name};

    return m.kind ? index_labelled(w->index, object_label(&w->scratch, &m)) : NULL;
}

struct str world_fqdn(struct world *w, struct str host, struct str ns)
{
    return model_fqdn(&w->scratch, host, ns, w->index->domain);
}

bool world_is_partial(const struct world *w)
{
    return w->scope && w->scope->is_partial;
}

bool world_is_own(const struct world *w, struct str ns)
{
    return !w->scope || namespace_list_allows(w->scope->own_namespaces, ns);
}

bool world_is_binding(const struct world *w, struct str ns)
{
    return world_is_own(w, ns) || str_eq(ns, w->root_namespace);
}

/* An editor may name the service of another team only in a private document outside of "default",
 * or with that team's ReferenceGrant. */
bool world_routes_are_binding(const struct world *w, const struct object *routes)
{
    const struct virtual_service *vs = routes ? routes->spec : NULL;
    bool is_exported = vs && vs->export_to_count == 0;

    for (size_t i = 0; vs && i < vs->export_to_count; i++)
        is_exported |= str_eq(vs->export_to[i], STR("*"));
    return is_exported ||
           (vs && (world_is_binding(w, routes->meta.ns) ||
                   str_eq(routes->meta.ns, STR("default")) || world_is_derived(w, routes)));
}

bool world_is_derived(const struct world *w, const struct object *o)
{
    return w->index->derivation && derivation_find(w->index->derivation, &o->meta) == o;
}

bool world_is_same(const struct check *c, const struct object *o)
{
    return o->meta.kind == c->m->kind && str_eq(o->meta.name, c->m->name) &&
           str_eq(o->meta.ns, c->m->ns);
}

static void index_change(struct world *w)
{
    if (!w->touched || w->places.count > 0)
        return;
    for (size_t i = w->touched->count; i-- > 0;)
        map_put(&w->places, object_label(&w->scratch, &w->touched->items[i]->meta),
                &w->touched->items[i]);
}

/* Return the place of that document in `touched`, or NULL. */
static struct object **find_place(struct world *w, const struct object_meta *m)
{
    _Alignas(max_align_t) char room[512];
    struct object **place;
    struct arena a;

    index_change(w);
    arena_init_with(&a, room, sizeof(room));
    place = map_get(&w->places, object_label(&a, m));
    arena_done(&a);
    return place;
}

const struct object *world_touched(struct world *w, enum kind_id kind, struct str ns,
                                   struct str name)
{
    struct object **place =
        find_place(w, &(struct object_meta){.kind = kind_get(kind), .ns = ns, .name = name});

    return place ? *place : NULL;
}

const struct object *world_replaced(struct world *w, const struct object_meta *m)
{
    struct object **place = find_place(w, m);

    return place ? w->replaced[place - w->touched->items] : NULL;
}

/* `o` may be a copy, and a new document is not stamped yet. */
static struct object as_stored(struct world *w, const struct object *o)
{
    const struct object *stored = world_touched(w, o->meta.kind->id, o->meta.ns, o->meta.name)
                                      ? world_replaced(w, &o->meta)
                                      : validate_index_find(w->index, &o->meta);
    struct object copy = {.meta = o->meta};

    copy.meta.created_ms = stored ? stored->meta.created_ms : INT64_MAX;
    return copy;
}

bool world_is_older(struct world *w, const struct object *a, const struct object *b)
{
    const struct object first = as_stored(w, a), second = as_stored(w, b);

    return object_older_first(&first, &second) < 0;
}

bool world_is_registry_only(struct world *w)
{
    const struct object *o =
        world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));
    const struct mesh_config *m = o ? o->spec : NULL;

    return m && m->outbound_policy && m->outbound_policy->mode == OUTBOUND_REGISTRY_ONLY;
}

bool world_is_bystander(struct world *w, const struct check *c)
{
    return w->touched && !world_touched(w, c->m->kind->id, c->m->ns, c->m->name);
}

void world_fail_in_use(struct world *w, const struct check *c, const struct object *target,
                       struct str detail)
{
    struct str user = object_label(c->f->arena, c->m);
    struct finding *x = object_report(
        c->f, &target->meta, NULL, FIND_REFERENCE, SEVERITY_ERROR, "%.*s is in use by %.*s%.*s",
        STR_ARG(object_label(&w->scratch, &target->meta)), STR_ARG(user), STR_ARG(detail));

    x->object = STR_NONE; /* the text names both */
    x->hint = arena_printf(c->f->arena, "change or delete %.*s first, or together with this",
                           STR_ARG(user));
}

/* Limit (Documents): Comparisons that one change or analysis makes in search of warnings, such as
 * for hosts that two Gateways have.
 * If exceeded: WEFT1002 for a document that refuses, limits or encrypts, and for a change that
 * concerns the stored ones of a namespace. Others apply, but get no more such warnings. */
#define SEARCH_STEPS_MAX 50000000u

bool world_may_search(struct world *w, size_t comparisons)
{
    if (comparisons > SEARCH_STEPS_MAX - w->steps) {
        w->omitted_searches++;
        return false;
    }
    w->steps += comparisons;
    return true;
}
