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

TEST(a_gateway_that_a_team_can_select_counts_only_in_its_namespace)
{
    static struct label labels[] = {{STR_INIT("app"), STR_INIT("edge")}};
    static struct label ungranted[] = {{STR_INIT(GATEWAY_LABEL), STR_INIT("true")}};
    const struct registered host = {.service = {.ns = STR("default"),
                                                .account = STR("edge"),
                                                .is_gateway = true,
                                                .labels = {labels, 1},
                                                .ungranted = {ungranted, 1}}};
    struct catalog_input in = {
        .registered = &host, .registered_count = 1, .trust_domain = STR("test")};
    const struct str namespaces[] = {STR("bank"), STR("default")};
    struct catalog c = {.trust_domain = STR("test")};
    struct docs d;

    docs_parse(&d, STR(GATEWAY_WITH(", annotations: {weft/gateway-scope: namespace}", "edge")),
               SYNTAX_YAML);
    in.objects = d.objects.items;
    in.object_count = d.objects.count;
    c.gateway_identities = gateway_identities_list(&in, GATEWAY_OF_MESH, &d.arena);
    c.namespace_gateways = gateway_identities_list(&in, GATEWAY_OF_NAMESPACE, &d.arena);
    CHECK_STR(gateway_identities_for(&c, namespaces, 1, &d.arena), "");
    CHECK_STR(gateway_identities_for(&c, namespaces, 2, &d.arena), EDGE);
    docs_done(&d);
}
