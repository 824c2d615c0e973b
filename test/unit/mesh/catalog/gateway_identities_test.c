/* Which gateways may name a client. */
#include "mesh/catalog/gateway_identities.h"

#include "mesh/catalog/entitlement.h"
#include "test/unit/fixtures/doc_world.h"

#define GATEWAY_WITH(metadata, app)                                                                \
    "apiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {name: a" metadata "}\n"         \
    "spec: {selector: {app: " app                                                                  \
    "}, servers: [{port: {number: 80, name: a, protocol: HTTP}, hosts: ['*']}]}\n"
#define GATEWAY(app) GATEWAY_WITH("", app)
#define EDGE         "spiffe://test/ns/default/sa/edge"

TEST(a_gateway_counts_if_it_has_the_role_or_is_selected_by_a_granted_label)
{
    static struct label labels[] = {{STR_INIT("app"), STR_INIT("edge")},
                                    {STR_INIT(CALLERS_LABEL), STR_INIT("true")}};
    static struct label ungranted[] = {{STR_INIT(GATEWAY_LABEL), STR_INIT("true")},
                                       {STR_INIT("app"), STR_INIT("edge")}};
    static const struct {
        const char *document;
        bool is_gateway;
        size_t label_count, ungranted_count;
        const char *want;
    } rows[] = {
        {GATEWAY("other"), true, 1, 0, EDGE}, {GATEWAY("other"), true, 1, 1, ""},
        {GATEWAY("edge"), true, 1, 1, EDGE},  {GATEWAY("edge"), true, 1, 2, ""},
        {GATEWAY("edge"), true, 2, 0, ""},    {GATEWAY("edge"), false, 1, 0, ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct registered one = {
            .service = {.ns = STR("default"),
                        .account = STR("edge"),
                        .is_gateway = rows[i].is_gateway,
                        .labels = {labels, rows[i].label_count},
                        .ungranted = {ungranted, rows[i].ungranted_count}}};
        const struct registered hosts[] = {one, one};
        struct catalog_input in = {
            .registered = hosts, .registered_count = COUNT(hosts), .trust_domain = STR("test")};
        struct docs d;

        docs_parse(&d, str_from(rows[i].document), SYNTAX_YAML);
        in.objects = d.objects.items;
        in.object_count = d.objects.count;
        CHECK_STR(gateway_identities_list(&in, GATEWAY_OF_MESH, &d.arena), rows[i].want);
        docs_done(&d);
    }
}

#define ROUTES(name, ns, more, rule)                                                               \
    "---\napiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: " name        \
    ", namespace: " ns "}\nspec: {hosts: [a.test], " more ", http: [{" rule "}]}\n"
#define SCOPED                                                                                     \
    GATEWAY_WITH(", namespace: shop, annotations: {weft/gateway-scope: namespace}", "edge")
#define AT_A         "gateways: [shop/a]"
#define PRIVATE      AT_A ", exportTo: [.]"
#define TO(ns)       "route: [{destination: {host: web." ns ".svc.cluster.local}}]"
#define DERIVED      "derived-0123456789ab"
#define EDGE_OF_SHOP "spiffe://test/ns/shop/sa/edge"

TEST(a_gateway_that_a_team_can_select_counts_only_where_its_routes_may_lead)
{
    static const struct {
        const char *documents;
        bool is_stored, is_believed; /* by bank */
    } rows[] = {
        {SCOPED, true, false},
        {SCOPED ROUTES("r", "shop", AT_A, TO("bank")), true, true},
        {SCOPED ROUTES("r", "shop", AT_A, TO("depot")), true, false},
        {SCOPED ROUTES("r", "shop", AT_A, "delegate: {name: d, namespace: bank}"), true, true},
        {SCOPED ROUTES("r", "shop", "gateways: [b]", TO("bank")), true, false},
        {SCOPED ROUTES("r", "shop", PRIVATE, TO("bank")), true, false},
        {SCOPED ROUTES("r", "bank", PRIVATE, TO("bank")), true, true},
        {SCOPED ROUTES("r", "default", PRIVATE, TO("bank")), true, true},
        {SCOPED ROUTES(DERIVED, "shop", PRIVATE, TO("bank")), false, true},
        {SCOPED ROUTES(DERIVED, "shop", PRIVATE, TO("bank")), true, false},
    };
    static struct label labels[] = {{STR_INIT("app"), STR_INIT("edge")}};
    static struct label ungranted[] = {{STR_INIT(GATEWAY_LABEL), STR_INIT("true")}};
    const struct registered host = {.service = {.ns = STR("shop"),
                                                .account = STR("edge"),
                                                .is_gateway = true,
                                                .labels = {labels, 1},
                                                .ungranted = {ungranted, 1}}};
    struct catalog_input in = {
        .registered = &host, .registered_count = 1, .trust_domain = STR("test")};
    const struct str namespaces[] = {STR("bank"), STR("shop")};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct catalog c = {0};
        struct docs d;

        docs_parse(&d, str_from(rows[i].documents), SYNTAX_YAML);
        CHECK_INT(d.result, 0);
        for (size_t k = 0; k < d.objects.count; k++)
            d.objects.items[k]->meta.revision = rows[i].is_stored;
        in.objects = d.objects.items;
        in.object_count = d.objects.count;
        c.gateway_identities = gateway_identities_list(&in, GATEWAY_OF_MESH, &d.arena);
        c.namespace_gateways = gateway_identities_list(&in, GATEWAY_OF_NAMESPACE, &d.arena);
        CHECK_STR(gateway_identities_for(&c, namespaces, 1, &d.arena),
                  rows[i].is_believed ? EDGE_OF_SHOP : "");
        CHECK_STR(gateway_identities_for(&c, namespaces, 2, &d.arena), EDGE_OF_SHOP);
        docs_done(&d);
    }
}
