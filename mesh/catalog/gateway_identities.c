#include "mesh/catalog/gateway_identities.h"

#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/base/concat.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/identity.h"

struct listing {
    const struct catalog_input *in;
    struct arena arena;
    struct map words;           /* a set */
    struct multimap by_gateway; /* NAMESPACE/NAME of a Gateway -> identities, as struct str */
    struct map pairs;           /* the same as a set */
};

static bool selects(const struct object *o, const struct local_service *s)
{
    return o->meta.kind->id == KIND_GATEWAY && gateway_reaches(o, s->ns) &&
           entitlement_selects_gateway(s, o->meta.ns, &((const struct gateway *)o->spec)->selector);
}

static enum gateway_reach reach_of(const struct catalog_input *in, const struct local_service *s)
{
    enum gateway_reach reach = GATEWAY_OF_NOBODY;

    if (!model_is_gateway(s))
        return GATEWAY_OF_NOBODY;
    if (entitlement_selects_gateway(s, STR_NONE, NULL))
        return GATEWAY_OF_MESH;
    for (size_t i = 0; i < in->object_count; i++) {
        const struct object *o = in->objects[i];

        if (!selects(o, s))
            continue;
        if (!gateway_is_scoped(o) || str_eq(o->meta.ns, in->root_namespace))
            return GATEWAY_OF_MESH;
        reach = GATEWAY_OF_NAMESPACE;
    }
    return reach;
}

static void believe(struct listing *l, struct str ns, struct str identity)
{
    map_put(&l->words, CONCAT(&l->arena, ns, STR("="), identity), l);
}

static void note_gateways(struct listing *l, const struct local_service *s, struct str identity)
{
    struct arena *a = &l->arena;

    believe(l, s->ns, identity);
    for (size_t i = 0; i < l->in->object_count; i++) {
        const struct object *o = l->in->objects[i];
        struct str key;

        if (!selects(o, s))
            continue;
        key = CONCAT(a, o->meta.ns, STR("/"), o->meta.name);
        if (!map_put(&l->pairs, CONCAT(a, key, STR(" "), identity), l))
            multimap_add(&l->by_gateway, key, arena_copy(a, &identity, sizeof(identity)));
    }
}

/* An editor may name the services of others only in a private document outside of "default",
 * or with their ReferenceGrant. No revision has written a derived document. */
static bool may_be_of_team(const struct listing *l, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    bool is_private = vs->export_to_count > 0;

    for (size_t i = 0; i < vs->export_to_count; i++)
        is_private &= !str_eq(vs->export_to[i], STR("*"));
    return is_private && !str_eq(o->meta.ns, STR("default")) &&
           !str_eq(o->meta.ns, l->in->root_namespace) &&
           !(derive_is_reserved(o->meta.name) && o->meta.revision == 0);
}

static void find_namespaces(struct listing *l, const struct object *o, struct map *out)
{
    const struct virtual_service *vs = o->spec;
    const size_t count = may_be_of_team(l, o) ? 0 : vs->http_count;

    map_put(out, o->meta.ns, l);
    for (size_t k = 0; k < count; k++) {
        const struct http_rule *r = &vs->http[k];

        if (r->delegate && r->delegate->ns.n > 0)
            map_put(out, r->delegate->ns, l);
        for (size_t i = 0; i < r->route_count; i++) {
            struct str rest = r->route[i].destination.host, name, ns;

            if (str_cut(&rest, '.', &name) && str_cut(&rest, '.', &ns) &&
                str_starts(rest, STR("svc.")))
                map_put(out, ns, l);
        }
    }
}

static void follow_routes(struct listing *l, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    struct map namespaces = {0};
    const struct map_entry *e;

    for (size_t i = 0; i < vs->gateways_count; i++) {
        const struct multimap_list identities =
            multimap_get(&l->by_gateway, model_gateway_ref(&l->arena, vs->gateways[i], o->meta.ns));

        if (identities.count > 0 && namespaces.count == 0)
            find_namespaces(l, o, &namespaces);
        for (size_t k = 0; k < identities.count; k++) {
            for (size_t n = 0; (e = map_each(&namespaces, &n));)
                believe(l, e->key, *(const struct str *)identities.items[k]);
        }
    }
    map_done(&namespaces);
}

uint64_t gateway_identities_digest(const struct catalog_input *in, const struct object *routes)
{
    const struct virtual_service *vs = routes->spec;
    struct listing l = {.in = in};
    struct map namespaces = {0};
    const struct map_entry *e;
    uint64_t sum = 0;

    if (vs->gateways_count > 0)
        find_namespaces(&l, routes, &namespaces);
    for (size_t i = 0; i < vs->gateways_count; i++) {
        const struct str gateway = model_gateway_ref(&l.arena, vs->gateways[i], routes->meta.ns);

        for (size_t n = 0; (e = map_each(&namespaces, &n));)
            sum += str_hash(CONCAT(&l.arena, gateway, STR(" "), e->key));
    }
    map_done(&namespaces);
    arena_done(&l.arena);
    return sum;
}

static struct str join_sorted(const struct map *words, struct arena *a)
{
    struct str *all = mem_array(words->count + 1, sizeof(*all)), list;
    const struct map_entry *e;
    size_t count = 0;
    struct buf text;

    for (size_t i = 0; (e = map_each(words, &i));)
        NEXT_SLOT(all, count, words->count) = e->key;
    qsort(all, count, sizeof(*all), str_compare);
    buf_init(&text, SIZE_MAX);
    for (size_t i = 0; i < count; i++)
        buf_printf(&text, "%s%.*s", i ? " " : "", STR_ARG(all[i]));
    list = arena_str(a, buf_str(&text));
    buf_done(&text);
    mem_free(all);
    return list;
}

struct str gateway_identities_list(const struct catalog_input *in, enum gateway_reach reach,
                                   struct arena *a)
{
    struct listing l = {.in = in};
    struct buf text;
    struct str list;

    buf_init(&text, SIZE_MAX);
    for (size_t i = 0; i < in->registered_count; i++) {
        const struct local_service *s = &in->registered[i].service;

        if (reach_of(in, s) != reach)
            continue;
        identity_service(&text, in->trust_domain, s->ns, s->account);
        if (reach == GATEWAY_OF_NAMESPACE)
            note_gateways(&l, s, arena_str(&l.arena, buf_str(&text)));
        else
            map_put(&l.words, buf_str(&text), &l);
        buf_clear(&text);
    }
    for (size_t i = 0; l.pairs.count > 0 && i < in->object_count; i++) {
        if (in->objects[i]->meta.kind->id == KIND_VIRTUAL_SERVICE)
            follow_routes(&l, in->objects[i]);
    }
    list = join_sorted(&l.words, a);
    buf_done(&text);
    map_done(&l.pairs);
    multimap_done(&l.by_gateway);
    map_done(&l.words);
    arena_done(&l.arena);
    return list;
}

struct str gateway_identities_for(const struct catalog *c, const struct str *namespaces,
                                  size_t count, struct arena *a)
{
    struct str rest = c->namespace_gateways, one, ns, list;
    struct map words = {0};

    while (str_next(&rest, ' ', &one) && str_cut(&one, '=', &ns)) {
        for (size_t i = 0; i < count; i++) {
            if (str_eq(ns, namespaces[i]))
                map_put(&words, one, &words);
        }
    }
    for (rest = c->gateway_identities; rest.n > 0 && str_next(&rest, ' ', &one);)
        map_put(&words, one, &words);
    list = join_sorted(&words, a);
    map_done(&words);
    return list;
}
