#include "cmd/server/change/gateway_api.h"

#include "cmd/server/publish/publish.h"
#include "mesh/catalog/catalog.h"
#include "mesh/derive/sharing.h"

static bool writes_gateway(const struct change *x, size_t i)
{
    return x->objects.items[i]->meta.kind->id == KIND_KUBERNETES_GATEWAY && !change_deletes(x, i);
}

struct derivation *gateway_api_derive(const struct change *x)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        if (writes_gateway(x, i))
            return derive_change(publish_derivation(x->to->server->publish), &x->objects,
                                 x->deletion_count);
    }
    return NULL;
}

/* The namespace of each registered service. */
static struct str *list_namespaces(const struct change *x, size_t *count)
{
    struct registered *rows;
    struct str *names;

    *count = publish_registered(x->to->server->publish, x->arena, &rows);
    names = ARENA_ARRAY(x->arena, *count + 1, struct str);
    for (size_t i = 0; i < *count; i++)
        names[i] = rows[i].service.ns;
    return names;
}

void gateway_api_list_admitted(struct change *x)
{
    struct derivation *after = gateway_api_derive(x);
    size_t known_count = 0;
    const struct str *known = after ? list_namespaces(x, &known_count) : NULL;

    x->result->admitted = ARENA_ARRAY(x->arena, x->objects.count + 1, struct node *);
    for (size_t i = 0; after && i < x->objects.count; i++) {
        struct str *names;
        size_t count;

        if (!writes_gateway(x, i) || !sharing_admitted(after, x->objects.items[i], known,
                                                       known_count, x->arena, &names, &count))
            continue;
        x->result->admitted[i] = node_new(x->arena, NODE_LIST);
        for (size_t k = 0; k < count; k++)
            node_append(x->result->admitted[i],
                        node_string(x->arena, arena_str(x->arena, names[k])));
    }
    derivation_free(after);
}
