/* Which names a host with an unrestricted token may take. */
#include "cmd/server/hosts/reserved_names.h"

#include "test/unit/fixtures/team_world.h"

#define POLICY(action, rule)                                                                       \
    SECURITY("AuthorizationPolicy", IN("default", "orders"),                                       \
             "{selector: {matchLabels: {app: orders}}, action: " action ", rules: [" rule "]}")
#define FROM(source)   "{from: [{source: {" source "}}]}"
#define WHEN(key, how) "{when: [{key: '" key "', " how "}]}"
#define BILLING        "cluster.local/ns/default/sa/billing"
#define MESH(spec)                                                                                 \
    DOCUMENT("mesh.istio.io/v1alpha1", "MeshConfig", IN("istio-system", "default"), spec)
#define ROUTE_TO(rules) NETWORKING("VirtualService", IN("default", "a"), "{hosts: [a], " rules "}")
#define API_ROUTE                                                                                  \
    DOCUMENT(                                                                                      \
        "gateway.networking.k8s.io/v1", "HTTPRoute", IN("default", "a"),                           \
        "{parentRefs: [{name: edge}], rules: [{backendRefs: [{name: billing, port: 8080}]}]}")

enum freedom { FREE, FIRST_HOST_ONLY, RESERVED };

/* clang-format off */
static const struct {
    const char *documents, *ns;
    enum freedom billing;
} cases[] = {
    {POLICY("ALLOW", FROM("principals: [" BILLING "]")), "default", RESERVED},
    {POLICY("ALLOW", FROM("principals: [" BILLING "]")), "bank", FREE},
    {POLICY("ALLOW", FROM("principals: [cluster.local/ns/default/sa/bill*]")), "default", RESERVED},
    {POLICY("ALLOW", FROM("principals: ['*/sa/billing']")), "bank", RESERVED},
    {POLICY("ALLOW", FROM("principals: ['*ling']")), "default", RESERVED},
    {POLICY("ALLOW", FROM("principals: [cluster.local/ns/bank/*]")), "bank", RESERVED},
    {POLICY("ALLOW", FROM("principals: [other.test/ns/default/sa/billing]")), "default", FREE},
    {POLICY("ALLOW", FROM("principals: [old.test/ns/default/sa/billing]")) MESH("{trustDomainAliases: [old.test]}"), "default", RESERVED},
    {POLICY("ALLOW", FROM("serviceAccounts: [billing]")), "default", RESERVED},
    {POLICY("ALLOW", FROM("serviceAccounts: [bank/billing]")), "bank", RESERVED},
    {POLICY("ALLOW", FROM("namespaces: [bank]")), "bank", RESERVED},
    {POLICY("ALLOW", FROM("namespaces: [bank]")), "banking", FREE},
    {POLICY("ALLOW", FROM("namespaces: ['b*k']")), "bank", RESERVED},
    {POLICY("ALLOW", FROM("requestPrincipals: ['https://a.test/spiffe://" BILLING "']")), "default", RESERVED},
    {POLICY("ALLOW", WHEN("source.principal", "values: [" BILLING "]")), "default", RESERVED},
    {POLICY("ALLOW", WHEN("source.namespace", "values: [bank]")), "bank", RESERVED},
    {POLICY("DENY", FROM("notPrincipals: [" BILLING "]")), "default", RESERVED},
    {POLICY("DENY", FROM("notServiceAccounts: [billing]")), "default", RESERVED},
    {POLICY("DENY", FROM("notNamespaces: [bank]")), "bank", RESERVED},
    {POLICY("DENY", WHEN("source.principal", "notValues: [" BILLING "]")), "default", RESERVED},
    {MESH("{extensionProviders: [{name: a, envoyExtAuthzHttp: {service: billing.default.svc.cluster.local, port: 8080}}]}"), "default", RESERVED},

    /* The name would give the host nothing that it lacks. */
    {POLICY("ALLOW", FROM("principals: ['*']")), "default", FREE},
    {POLICY("ALLOW", FROM("principals: [cluster.local/*]")), "bank", FREE},
    {POLICY("ALLOW", FROM("principals: [cluster.local/ns/default/sa/*]")), "default", FREE},
    {POLICY("ALLOW", FROM("namespaces: [default]")), "default", FREE},
    {POLICY("ALLOW", FROM("namespaces: ['*']")), "bank", FREE},
    {POLICY("ALLOW", FROM("notPrincipals: [" BILLING "]")), "default", FREE},
    {POLICY("DENY", FROM("principals: [" BILLING "]")), "default", FREE},
    {POLICY("AUDIT", FROM("notPrincipals: [" BILLING "]")), "default", FREE},

    {ROUTE_TO("http: [{route: [{destination: {host: billing}}]}]"), "default", FIRST_HOST_ONLY},
    {ROUTE_TO("tcp: [{route: [{destination: {host: billing.bank.svc.cluster.local}}]}]"), "bank", FIRST_HOST_ONLY},
    {ROUTE_TO("http: [{route: [{destination: {host: a}}], mirror: {host: billing}}]"), "default", FIRST_HOST_ONLY},
    {API_ROUTE, "default", FIRST_HOST_ONLY},
    {SECURITY("AuthorizationPolicy", IN("default", "a"), "{selector: {matchLabels: {app: billing}}}"), "default", FIRST_HOST_ONLY},
};
/* clang-format on */

/* Return why the host may not offer the service, or an empty text. */
static struct str refusal(struct server_world *m, struct str host, const char *ns, const char *name,
                          const char *account)
{
    struct err err;

    if (!registry_may(m->state.registry, host, str_from(ns), str_from(name), str_from(account),
                      &err))
        return STR("");
    return arena_str(&m->w.arena, str_from(err.text));
}

static bool may_be_billing(struct server_world *m, struct str host, const char *ns)
{
    return refusal(m, host, ns, "billing", "billing").n == 0;
}

static bool offers_billing(struct server_world *m, struct str host, const char *ns)
{
    return team_offer(m, host, team_service(m, ns, "billing", 8080, "")) == 1;
}

static bool is_unpublished(void *arg, struct str key)
{
    (void)arg;
    (void)key;
    return false;
}

/* Let so much time pass that unused names are forgotten. */
static void sweep(struct server_world *m)
{
    const struct registry_sweep options = {
        .elapsed_ms = 10, .keep_ms = 1, .is_published = is_unpublished};
    bool has_more;

    for (int i = 0; i < 3; i++)
        WORLD_OK(&m->w, registry_sweep(m->state.registry, &options, &has_more, &m->w.err));
}

static void delete_documents(struct server_world *m)
{
    team_call(m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?openAccess", NULL, 200);
}

TEST_WITH_MODULES(a_name_that_a_document_mentions_stays_with_its_host)
{
    struct server_world m;
    struct str first, second;

    server_open(&m);
    first = team_host(&m, "first", "", "");
    second = team_host(&m, "second", "", "");
    for (size_t i = 0; i < COUNT(cases); i++) {
        const char *ns = cases[i].ns;
        const bool is_reserved = cases[i].billing == RESERVED;

        server_apply(&m, cases[i].documents);
        if (may_be_billing(&m, first, ns) == is_reserved ||
            (refusal(&m, first, ns, "other", "billing").n > 0) != is_reserved)
            fail_msg("before its first host: %s", cases[i].documents);
        delete_documents(&m);
        CHECK(offers_billing(&m, first, ns));
        server_apply(&m, cases[i].documents);
        CHECK(offers_billing(&m, first, ns));
        (void)team_offer(&m, first, "");
        sweep(&m);
        if (!may_be_billing(&m, first, ns) ||
            may_be_billing(&m, second, ns) != (cases[i].billing == FREE))
            fail_msg("after its first host: %s", cases[i].documents);
        delete_documents(&m);
        sweep(&m);
        CHECK(!registry_service(m.state.registry, str_from(ns), STR("billing")));
    }
    server_close(&m);
}

TEST(the_name_of_a_removed_host_needs_the_grant_that_the_refusal_names)
{
    struct server_world m;
    struct str first, second;

    server_open(&m);
    first = team_host(&m, "first", "", team_service(&m, "default", "billing", 8080, ""));
    second = team_host(&m, "second", "", "");
    server_apply(&m, cases[0].documents);
    WORLD_OK(&m.w, registry_host_delete(m.state.registry, first, NULL, &m.w.err));
    CHECK(str_ends(refusal(&m, second, "default", "billing", "billing"),
                   STR("AuthorizationPolicy default/orders mentions that name, so it needs a "
                       "grant; on the server: weft host grant second default/billing")));
    CHECK(str_ends(refusal(&m, second, "default", "pay", "billing"),
                   STR("weft host grant second default/pay default/billing")));
    team_call(&m, SENDER_ROOT, "POST", "/v1/hosts/second/grant",
              "{\"services\":\"default/pay,default/billing\"}", 200);
    CHECK_STR(refusal(&m, second, "default", "pay", "billing"), "");
    CHECK(offers_billing(&m, second, "default"));
    server_close(&m);
}

TEST(a_host_in_an_admitted_namespace_may_add_services_there)
{
    struct server_world m;
    struct str host;

    server_open(&m);
    host = team_host(&m, "first", "", team_service(&m, "bank", "ledger", 8080, ""));
    server_apply(&m, POLICY("ALLOW", FROM("namespaces: [bank, 'ba*']")));
    CHECK(may_be_billing(&m, host, "bank"));
    server_apply(&m, POLICY("ALLOW", FROM("principals: [cluster.local/ns/bank/sa/b*]")));
    CHECK(!may_be_billing(&m, host, "bank"));
    server_close(&m);
}

TEST(a_grant_reserves_its_names_while_it_lasts)
{
    static const struct {
        const char *grant, *ns;
        bool reserves;
    } rows[] = {{"billing", "default", true},
                {"billing", "bank", false},
                {"bank/*", "bank", true},
                {"default/*", "default", false}};
    struct server_world m;
    struct str open;

    server_open(&m);
    open = team_host(&m, "open", "", "");
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct token token =
            server_token(&m, (struct enrol_token){.services = str_from(rows[i].grant)});
        struct str other;

        CHECK(may_be_billing(&m, open, rows[i].ns) != rows[i].reserves);
        CHECK((refusal(&m, open, rows[i].ns, "billing", "other").n > 0) == rows[i].reserves);
        WORLD_OK(&m.w, ledger_token_revoke(m.w.store, str_from(token.id), &m.alice, &m.w.err));
        CHECK(may_be_billing(&m, open, rows[i].ns));
        other = server_add_host(&m, "other", rows[i].grant);
        CHECK(may_be_billing(&m, open, rows[i].ns) != rows[i].reserves);
        WORLD_OK(&m.w, registry_host_delete(m.state.registry, other, NULL, &m.w.err));
        CHECK(may_be_billing(&m, open, rows[i].ns));
    }
    (void)server_token(&m, (struct enrol_token){.services = STR("billing")});
    CHECK(!may_be_billing(&m, open, "default"));
    loop_advance(m.state.loop, 2 * 3600000); /* twice its lifetime */
    loop_turn(m.state.loop, 0);
    CHECK(may_be_billing(&m, open, "default"));
    server_close(&m);
}
