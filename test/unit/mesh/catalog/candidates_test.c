/* The rules find the same among the candidates as among all documents. */
#include "mesh/catalog/candidates.h"

#include "mesh/base/random.h"
#include "mesh/catalog/scope.h"
#include "test/unit/fixtures/catalog_world.h"

#define WORLDS     60
#define DOCUMENTS  24
#define PICK(list) (list)[random_next(seed) % COUNT(list)]

static const char *const names[] = {"a", "b", "c"};
static const char *const namespaces[] = {"shop", "shop", "other", "istio-system"};
static const char *const selectors[] = {"app: a", "app: b", "tier: x", "tier: y, app: c"};

static void add_target(struct buf *yaml, uint64_t *seed)
{
    static const char *const kinds[] = {"group: '', kind: Service",
                                        "group: networking.istio.io, kind: ServiceEntry",
                                        "group: gateway.networking.k8s.io, kind: Gateway"};
    const uint64_t form = random_next(seed) % 5;

    if (form < 2)
        buf_printf(yaml, "selector: {matchLabels: {%s}}, ", PICK(selectors));
    if (form < 3)
        return;
    buf_printf(yaml, "targetRefs: [{%s, ", PICK(kinds));
    buf_printf(yaml, "name: %s}], ", PICK(names));
}

static void add_head(struct buf *yaml, const char *api, const char *kind, struct str name,
                     const char *ns)
{
    buf_printf(yaml,
               "---\napiVersion: %s\nkind: %s\nmetadata: {name: \"%.*s\", namespace: %s}\nspec: {",
               api, kind, STR_ARG(name), ns);
}

static void add_document(struct buf *yaml, struct str name, uint64_t *seed)
{
    static const char *const modes[] = {"STRICT", "PERMISSIVE", "DISABLE"};
    const uint64_t form = random_next(seed) % 6;
    const char *ns = PICK(namespaces);

    if (form < 2) {
        add_head(yaml, "security.istio.io/v1", "AuthorizationPolicy", name, ns);
        add_target(yaml, seed);
    } else if (form < 4) {
        add_head(yaml, "security.istio.io/v1", "PeerAuthentication", name, ns);
        buf_printf(yaml, "mtls: {mode: %s}, ", PICK(modes));
        if (form == 2)
            buf_printf(yaml, "selector: {matchLabels: {%s}}", PICK(selectors));
    } else {
        add_head(yaml, "networking.istio.io/v1", "Sidecar", name, ns);
        buf_adds(yaml, "egress: [{hosts: ['*/*']}], ");
        if (form == 4)
            buf_printf(yaml, "workloadSelector: {labels: {%s}}", PICK(selectors));
    }
    buf_adds(yaml, "}\n");
}

static void add_offers(struct buf *yaml, const char *name, uint64_t *seed)
{
    add_head(yaml, "v1", "Service", str_from(name), "shop");
    buf_printf(yaml, "selector: {%s}, ports: [{port: 80}]}\n", PICK(selectors));
    add_head(yaml, "networking.istio.io/v1", "ServiceEntry", str_from(name), "shop");
    buf_printf(yaml,
               "hosts: [%s.test], location: MESH_INTERNAL, resolution: STATIC, ports: [{number: "
               "80, name: p, protocol: HTTP}], workloadSelector: {labels: {%s}}}\n",
               name, PICK(selectors));
}

static size_t check_service(struct world *w, const struct candidate_index *x,
                            const struct local_service *s)
{
    const struct catalog *c = &w->c;
    const struct object_list list = candidates_for(x, &s, 1, &w->arena);
    const struct str root = c->root_namespace;
    struct offer offer;
    size_t next = 0;

    for (size_t i = 0; i < c->object_count; i++) {
        const struct object *o = c->objects[i];
        const struct policy_target *target = catalog_policy_target(o);

        if (next < list.count && list.items[next] == o)
            next++;
        else if (target)
            CHECK(!catalog_is_for(c, o->meta.ns, target, s));
        else
            CHECK(!catalog_offers(c, o, s, &w->arena, &offer));
    }
    CHECK_INT(next, list.count);
    CHECK(catalog_service_mtls(list.items, list.count, root, s, s->port).by ==
          catalog_service_mtls(c->objects, c->object_count, root, s, s->port).by);
    CHECK(scope_sidecar(list.items, list.count, root, s->ns, &s->labels) ==
          scope_sidecar(c->objects, c->object_count, root, s->ns, &s->labels));
    return list.count;
}

TEST(no_document_that_applies_is_left_out)
{
    static const char *const labels[] = {"app=a", "app=b,tier=x", "app=c,tier=y", "tier=x",
                                         (GATEWAY_NAME_LABEL "=a")};
    size_t listed = 0, all = 0;
    uint64_t seed = 1;

    for (unsigned n = 0; n < WORLDS; n++) {
        struct candidate_index x;
        char number[STR_UINT_MAX];
        struct world w;
        struct buf yaml;

        buf_init(&yaml, SIZE_MAX / 2);
        for (unsigned i = 0; i < DOCUMENTS; i++)
            add_document(&yaml, str_of_uint(i, number), &seed);
        for (size_t i = 0; i < COUNT(names); i++)
            add_offers(&yaml, names[i], &seed);
        world_init(&w, buf_cstr(&yaml));
        build(&w);
        candidates_init(&x, &w.c);
        for (size_t i = 0; i < COUNT(labels) * COUNT(names); i++) {
            const struct local_service s = {.ns = STR("shop"),
                                            .name = str_from(names[i % COUNT(names)]),
                                            .labels = labels_of(&w, labels[i / COUNT(names)]),
                                            .port = 80,
                                            .service_port = 80,
                                            .is_gateway = i / COUNT(names) == COUNT(labels) - 1};

            listed += check_service(&w, &x, &s);
            all += w.c.object_count;
        }
        candidates_done(&x);
        world_done(&w);
        buf_done(&yaml);
    }
    CHECK(listed < all * 2 / 3);
}
