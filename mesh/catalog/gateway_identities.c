#include "mesh/catalog/gateway_identities.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/identity.h"

static enum gateway_reach reach_of(const struct catalog_input *in, const struct local_service *s)
{
    enum gateway_reach reach = GATEWAY_OF_NOBODY;

    /* A program that only makes calls is registered like a gateway. */
    if (!s->is_gateway || labels_have_key(&s->labels, STR(CALLERS_LABEL)))
        return GATEWAY_OF_NOBODY;
    if (entitlement_selects_gateway(s, STR_NONE, NULL))
        return GATEWAY_OF_MESH;
    for (size_t i = 0; i < in->object_count; i++) {
        const struct object *o = in->objects[i];

        if (o->meta.kind->id != KIND_GATEWAY || !gateway_reaches(o, s->ns) ||
            !entitlement_selects_gateway(s, o->meta.ns,
                                         &((const struct gateway *)o->spec)->selector))
            continue;
        if (!gateway_is_scoped(o) || str_eq(o->meta.ns, in->root_namespace))
            return GATEWAY_OF_MESH;
        reach = GATEWAY_OF_NAMESPACE;
    }
    return reach;
}

struct str gateway_identities_list(const struct catalog_input *in, enum gateway_reach reach,
                                   struct arena *a)
{
    struct str *all = NULL, list;
    size_t count = 0, cap = 0;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    for (size_t i = 0; i < in->registered_count; i++) {
        const struct local_service *s = &in->registered[i].service;

        if (reach_of(in, s) != reach)
            continue;
        identity_service(&text, in->trust_domain, s->ns, s->account);
        ARRAY_PUSH(all, count, cap, arena_str(a, buf_str(&text)));
        buf_clear(&text);
    }
    if (count > 1)
        qsort(all, count, sizeof(*all), str_compare);
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || !str_eq(all[i], all[i - 1]))
            buf_printf(&text, "%s%.*s", i ? " " : "", STR_ARG(all[i]));
    }
    list = arena_str(a, buf_str(&text));
    buf_done(&text);
    mem_free(all);
    return list;
}

struct str gateway_identities_for(const struct catalog *c, const struct str *namespaces,
                                  size_t count, struct arena *a)
{
    struct str list;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    buf_add(&text, c->gateway_identities);
    for (size_t i = 0; c->namespace_gateways.n > 0 && i < count; i++) {
        const struct str start = arena_printf(a, "spiffe://%.*s/ns/%.*s/", STR_ARG(c->trust_domain),
                                              STR_ARG(namespaces[i]));

        for (struct str rest = c->namespace_gateways, one; str_next(&rest, ' ', &one);) {
            if (str_starts(one, start))
                buf_printf(&text, "%s%.*s", buf_str(&text).n ? " " : "", STR_ARG(one));
        }
    }
    list = arena_str(a, buf_str(&text));
    buf_done(&text);
    return list;
}
