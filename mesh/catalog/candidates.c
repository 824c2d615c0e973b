#include "mesh/catalog/candidates.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/xxh64.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/sidecar.h"

/* No label has an empty key. With a value it stands for a service's name, else for all. */
#define NO_KEY STR_NONE

static uint64_t hash_of(struct str key, struct str value)
{
    return xxh64(value, xxh64(key, 0));
}

static void add(struct candidate_index *x, struct str key, struct str value, struct object **place)
{
    const uint64_t hash = hash_of(key, value);

    multimap_add(&x->places, (struct str){(const char *)&hash, sizeof(hash)}, place);
}

static void add_selector(struct candidate_index *x, const struct labels *selector,
                         struct object **place)
{
    if (selector && selector->count > 0)
        add(x, selector->items[0].key, selector->items[0].value, place);
    else if (selector)
        add(x, NO_KEY, STR_NONE, place);
}

static void add_policy(struct candidate_index *x, const struct policy_target *t,
                       struct object **place)
{
    const struct target_ref *ref;

    if (!policy_target_at(t, 0))
        add_selector(x, &t->selector.labels, place);
    for (size_t i = 0; (ref = policy_target_at(t, i)); i++) {
        const struct object *target = catalog_target(x->catalog, (*place)->meta.ns, ref);

        add(x, target_ref_is_gateway(ref) ? STR(GATEWAY_NAME_LABEL) : NO_KEY, ref->name, place);
        add_selector(x, target ? catalog_service_selector(target) : NULL, place);
    }
}

static void add_document(struct candidate_index *x, struct object **place)
{
    const struct object *o = *place;
    const struct policy_target *target = catalog_policy_target(o);
    const struct peer_authentication *peer = o->spec;
    const struct sidecar *sidecar = o->spec;
    const enum kind_id kind = o->meta.kind->id;

    if (target)
        add_policy(x, target, place);
    else if (kind == KIND_PEER_AUTHENTICATION)
        add_selector(x, &peer->selector.labels, place);
    else if (kind == KIND_SIDECAR && sidecar->workload_selector)
        add_selector(x, &sidecar->workload_selector->labels, place);
    else if (kind == KIND_SIDECAR)
        add(x, NO_KEY, STR_NONE, place);
    else
        add_selector(x, catalog_service_selector(o), place);
    if (kind == KIND_SERVICE)
        add(x, NO_KEY, o->meta.name, place);
}

void candidates_init(struct candidate_index *x, const struct catalog *c)
{
    *x = (struct candidate_index){.catalog = c};
    for (size_t i = 0; i < c->object_count; i++)
        add_document(x, &c->objects[i]);
}

void candidates_done(struct candidate_index *x)
{
    multimap_done(&x->places);
}

struct found {
    size_t *items; /* indexes of catalog.objects, on the heap */
    size_t count, cap;
};

static void find(const struct candidate_index *x, struct str key, struct str value,
                 struct found *out)
{
    const uint64_t hash = hash_of(key, value);
    const struct multimap_list list =
        multimap_get(&x->places, (struct str){(const char *)&hash, sizeof(hash)});

    for (size_t i = 0; i < list.count; i++)
        ARRAY_PUSH(out->items, out->count, out->cap,
                   (size_t)((struct object **)list.items[i] - x->catalog->objects));
}

static int compare_indexes(const void *x, const void *y)
{
    const size_t a = *(const size_t *)x, b = *(const size_t *)y;

    return (a > b) - (a < b);
}

struct object_list candidates_for(const struct candidate_index *x,
                                  const struct local_service *const *services, size_t count,
                                  struct arena *a)
{
    struct object_list list = {0};
    struct found found = {0};

    find(x, NO_KEY, STR_NONE, &found);
    for (size_t i = 0; i < count; i++) {
        const struct labels *labels = &services[i]->labels;

        find(x, NO_KEY, services[i]->name, &found);
        for (size_t k = 0; k < labels->count; k++)
            find(x, labels->items[k].key, labels->items[k].value, &found);
    }
    if (found.count > 1)
        qsort(found.items, found.count, sizeof(*found.items), compare_indexes);
    for (size_t i = 0; i < found.count; i++) {
        if (i == 0 || found.items[i] != found.items[i - 1])
            object_list_add(&list, a, x->catalog->objects[found.items[i]]);
    }
    mem_free(found.items);
    return list;
}
