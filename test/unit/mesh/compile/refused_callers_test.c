/* Calls without mutual TLS fail if a policy of the service refuses the caller's identity: from the
 * documents, through the caller's view, to its clusters. */
#include "mesh/compile/compile.h"

#include "mesh/base/limits.h"
#include "mesh/catalog/refusals.h"
#include "mesh/snapshot/closed_cluster.h"
#include "test/unit/fixtures/catalog_world.h"

#define POLICY(ns, spec)                                                                           \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"                           \
    "metadata: {name: one, namespace: " ns "}\nspec: " spec "\n"
#define SERVICE(spec)                                                                              \
    "---\napiVersion: v1\nkind: Service\nmetadata: {name: other, namespace: shop}\nspec: " spec "\n"
#define TLS(mode)                                                                                  \
    RULE("DestinationRule", "ratings", "shop",                                                     \
         "{host: ratings, trafficPolicy: {tls: {mode: " mode "}}, "                                \
         "subsets: [{name: v1, labels: {version: v1}}]}")
#define FROM(source)       "from: [{source: {" source "}}]"
#define FROM_BANK          FROM("namespaces: [bank]")
#define DENY(rule)         POLICY("shop", "{action: DENY, rules: [{" rule "}]}")
#define DENY_AT(target)    POLICY("shop", "{action: DENY, " target ", rules: [{" FROM_BANK "}]}")
#define ALLOW(rule)        POLICY("shop", "{rules: [{" rule "}]}")
#define SELECTOR(labels)   "selector: {matchLabels: {" labels "}}"
#define TARGET(name)       "targetRef: {kind: Service, name: " name "}"
#define TELLER             "td.example/ns/bank/sa/teller"
#define CLUSTER_OF(subset) STR("outbound|80|" subset "|ratings.shop.svc.cluster.local")

/* The caller is bank/teller. The port of ratings has the second name primary. */
static void begin(struct world *w, struct str yaml)
{
    world_init(w, yaml.p);
    registered(w, "shop", "ratings", "10.0.0.1", 80, 9080, "app=ratings,version=v1");
    registered(w, "shop", "ratings", "10.0.0.2", 80, 9080, "app=ratings,version=v2");
    w->rows[1].host_id = STR("02HOST");
    registered(w, "shop", "primary", "10.0.0.1", 80, 9080, "app=primary,weft/role=shared");
    registered(w, "shop", "reviews", "10.0.0.1", 80, 9081, "app=reviews");
    w->own[0] = (struct local_service){.ns = STR("bank"),
                                       .name = STR("teller"),
                                       .key = STR("bank/teller.bank.svc.cluster.local"),
                                       .fqdn = STR("teller.bank.svc.cluster.local"),
                                       .identity = STR("spiffe://" TELLER),
                                       .port = 8080};
    w->viewer.service_count = 1;
    subscribe(w, RATINGS);
    (void)seen(w); /* it makes the view */
}

static bool is_closed(struct world *w, const struct catalog *c, struct str cluster)
{
    const struct self self = {.ns = STR("default"),
                              .identity = STR("spiffe://td.example/ns/default/sa/host-1"),
                              .services = w->own,
                              .service_count = 1};
    struct snapshot *s;
    struct findings f;
    bool is;

    findings_init(&f, &w->arena);
    s = compile(c, &self, NULL, &f);
    CHECK(s && snapshot_cluster(s, cluster));
    is = cluster_is_closed(snapshot_cluster(s, cluster));
    snapshot_unref(s);
    return is;
}

/* A standalone agent must decide alike. */
static bool closes(struct world *w, struct str cluster)
{
    struct catalog sent, picked;
    struct findings f;
    bool does;

    catalog_init(&sent);
    catalog_init(&picked);
    findings_init(&f, &w->arena);
    CHECK_INT(catalog_read(&w->seen, &sent, &f), 0);
    catalog_pick(&w->c, &w->viewer, &picked);
    does = is_closed(w, &sent, cluster);
    CHECK_INT(is_closed(w, &picked, cluster), does);
    catalog_done(&picked);
    catalog_done(&sent);
    return does;
}

TEST(only_a_caller_that_would_gain_without_its_identity_is_stopped)
{
    static const struct {
        bool closes;
        const char *yaml;
    } rows[] = {
        {true, DENY(FROM("principals: [" TELLER "]"))},
        {true, DENY(FROM("principals: [cluster.local/ns/bank/*]"))},
        {true, DENY(FROM("serviceAccounts: [bank/teller]"))},
        {true, DENY(FROM("trustDomains: [td.example]"))},
        {true, DENY("when: [{key: source.namespace, values: [bank]}]")},
        {true, DENY(FROM_BANK ", to: [{operation: {ports: ['9080'], paths: [/a]}}]")},
        {true, DENY_AT(SELECTOR("version: v2"))},
        {true, DENY_AT(SELECTOR("app: primary"))},
        {true, DENY_AT(TARGET("ratings"))},
        {true, DENY_AT(TARGET("other")) SERVICE("{selector: {app: ratings}, ports: [{port: 80}]}")},
        {true, POLICY("istio-system", "{action: DENY, rules: [{" FROM_BANK "}]}")},
        {true, ALLOW(FROM("notPrincipals: [" TELLER "]"))},
        {true, ALLOW("when: [{key: source.namespace, notValues: [bank]}]")},
        {false, DENY(FROM("serviceAccounts: [teller]"))}, /* of shop */
        {false, DENY(FROM("namespaces: [default]"))},     /* people have their own clusters */
        {false, DENY(FROM("namespaces: [bank], notPrincipals: [" TELLER "]"))},
        {false, DENY(FROM("notNamespaces: [shop]"))}, /* the called agent refuses it */
        {false, DENY(FROM_BANK ", to: [{operation: {ports: ['9081']}}]")},
        {false, DENY(FROM_BANK ", to: [{operation: {notPorts: ['9080']}}]")},
        {false, DENY(FROM_BANK ", when: [{key: destination.port, values: ['9081']}]")},
        {false, DENY_AT(SELECTOR("app: reviews"))},
        {false, DENY_AT(TARGET("reviews"))},
        {false, POLICY("bank", "{action: DENY, rules: [{" FROM_BANK "}]}")},
        {false, POLICY("shop", "{action: AUDIT, rules: [{" FROM_BANK "}]}")},
        {false, ALLOW(FROM("notNamespaces: [other]"))},
        {false, ALLOW(FROM("notPrincipals: ['*']"))},
        {false, ALLOW(FROM("principals: ['*'], notNamespaces: [bank]"))}, /* it needs an identity */
    };
    static const char *const settings[] = {TLS("ISTIO_MUTUAL"), TLS("DISABLE"), TLS("SIMPLE")};

    for (size_t i = 0; i < COUNT(rows) * COUNT(settings); i++) {
        const size_t row = i / COUNT(settings), setting = i % COUNT(settings);
        struct arena a;
        struct world w;

        arena_init(&a);
        begin(&w, arena_printf(&a, "%s%s", rows[row].yaml, settings[setting]));
        if (closes(&w, CLUSTER_OF("")) != (rows[row].closes && setting > 0))
            fail_msg("%s%s", rows[row].yaml, settings[setting]);
        world_done(&w);
        arena_done(&a);
    }
}

TEST(a_subset_that_the_policy_cannot_select_stays_open)
{
    struct world w;

    begin(&w, STR(DENY_AT(SELECTOR("version: v2")) TLS("DISABLE")));
    CHECK(!closes(&w, CLUSTER_OF("v1")));
    world_done(&w);
}

TEST(a_caller_learns_only_the_identities_and_only_if_it_avoids_mutual_tls)
{
#define KEYED DENY(FROM_BANK ", when: [{key: 'request.headers[key]', notValues: [secret]}]")
    const struct resource *r;
    struct world w;

    begin(&w, STR(KEYED TLS("ISTIO_MUTUAL")));
    CHECK(!map_get(&w.seen.by_key, STR(REFUSALS_PREFIX RATINGS)));
    world_done(&w);
    begin(&w, STR(KEYED TLS("DISABLE")));
    r = map_get(&w.seen.by_key, STR(REFUSALS_PREFIX RATINGS));
    CHECK(r && strstr(r->json, "bank") && !strstr(r->json, "secret"));
    world_done(&w);
}

TEST(refusals_that_exceed_a_resource_stop_every_caller)
{
    const size_t sources = 500, bytes = LIMIT_RESOURCE_BYTES / sources;
    struct world w;
    struct buf yaml;

    buf_init(&yaml, LIMIT_RESOURCE_BYTES);
    buf_adds(&yaml, TLS("DISABLE") POLICY("shop", "") "  action: DENY\n  rules:\n  - from:\n");
    for (size_t i = 0; i < sources; i++)
        buf_printf(&yaml, "    - source: {namespaces: [n%zu]}\n", i);
    buf_adds(&yaml, "    when:\n    - key: source.namespace\n      notValues:\n");
    for (size_t i = 0; i < bytes / 32; i++)
        buf_printf(&yaml, "      - n%032zu\n", i);
    buf_addc(&yaml, '\0');
    begin(&w, buf_str(&yaml));
    CHECK(closes(&w, CLUSTER_OF("")));
    world_done(&w);
    buf_done(&yaml);
}
