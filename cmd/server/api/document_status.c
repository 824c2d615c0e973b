#include "cmd/server/api/document_status.h"

#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/derive/status.h"
#include "mesh/kinds/gateway_api.h"

struct facts {
    struct server_state *server;
    struct arena *arena;
};

static bool has_service(void *arg, struct str fqdn, struct str ns)
{
    const struct facts *f = arg;
    const struct validate_scope scope = registered_scope(f->server);

    return scope.knows_host(scope.arg, fqdn, ns) ||
           map_get(&publish_catalog(f->server->publish)->services_by_fqdn,
                   arena_lower(f->arena, fqdn));
}

static bool has_credential(void *arg, struct str ns, struct str name)
{
    const struct facts *f = arg;
    const struct object_meta m = {.kind = kind_get(KIND_CREDENTIAL), .ns = ns, .name = name};

    return validate_index_find(publish_index(f->server->publish), &m) != NULL;
}

static size_t addresses(void *arg, struct str ns, struct str name, struct arena *a,
                        struct str **out)
{
    const struct facts *f = arg;
    const struct labels selector = {&(struct label){STR(GWAPI_GATEWAY_LABEL), name}, 1};
    struct registered *rows;
    const size_t all = publish_registered(f->server->publish, a, &rows);
    char text[ADDR_TEXT_MAX];
    size_t count = 0;

    *out = ARENA_ARRAY(a, all + 1, struct str);
    for (size_t i = 0; i < all; i++) {
        if (!str_eq(rows[i].service.ns, ns) ||
            !entitlement_selects_gateway(&rows[i].service, ns, &selector))
            continue;
        (*out)[count] = arena_str(a, str_from(addr_format_ip(&rows[i].address, text)));
        count += !str_is_listed(*out, count, (*out)[count]);
    }
    return count;
}

struct node *document_status(struct server_state *s, const struct object_meta *m, struct arena *a)
{
    struct facts f = {s, a};
    const struct derive_facts facts = {&f, has_service, has_credential, addresses};
    struct err reported; /* as a problem, when the change is published */

    if (!derive_translates(m->kind) || publish_now(s->publish, &reported))
        return NULL;
    return derive_status(publish_derivation(s->publish), m, &facts, a);
}
