#include "cmd/server/change/gateway_api.h"

#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/version.h"
#include "mesh/catalog/parts.h"
#include "mesh/derive/sharing.h"

#define FIRST_RELEASE "0.8.0"

/* Of a server that is away, only the version is known. Between releases, this server's own version
 * already has these kinds. */
static bool is_old(const struct peer_server *s)
{
    if (s->is_reachable)
        return !s->status.reads_gateway_api;
    return version_compare(s->version, STR(FIRST_RELEASE)) < 0 &&
           version_compare(s->version, STR(WEFT_VERSION)) < 0;
}

void gateway_api_check_servers(struct change *x)
{
    const struct peers *peers = x->to->server->peers;
    const struct peer_server *old = NULL;

    for (size_t i = 1; peers && i < peers_count(peers); i++)
        old = is_old(peers_at(peers, i)) ? peers_at(peers, i) : old;
    for (size_t i = 0; old && i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];

        if (derive_translates(o->meta.kind) || policy_target_has_gateway(catalog_policy_target(o)))
            object_report(
                &x->findings, &o->meta, NULL, FIND_UNSUPPORTED, SEVERITY_ERROR,
                "the server %.*s has version %.*s, which cannot read the Kubernetes Gateway API",
                STR_ARG(old->name), STR_ARG(old->version))
                ->hint =
                STR("upgrade all servers first, or remove that one with weft server remove");
    }
}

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
