#include "cmd/server/publish/label_grants.h"

#include "cmd/server/hosts/enrol.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/registration.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/view/view_set.h"
#include "store/records/label_rows.h"
#include "test/unit/fixtures/server_world.h"

#define DOCUMENT(api, kind, name, spec)                                                            \
    "---\napiVersion: " api "\nkind: " kind "\nmetadata: {name: " name "}\nspec: " spec "\n"
#define NETWORKING(kind, name, spec) DOCUMENT("networking.istio.io/v1", kind, name, spec)
#define SERVERS                      "servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: [gift.test]}]"
#define GATEWAY                      NETWORKING("Gateway", "public", "{selector: {role: front}, " SERVERS "}")
#define CREDENTIAL                                                                                 \
    DOCUMENT("weft/v1", "Credential", "pull", "{registry: {username: ann, password: gift.test}}")

#define MODULE(kind, members)                                                                      \
    DOCUMENT("extensions.istio.io/v1alpha1", kind, "module",                                       \
             "{selector: {matchLabels: {role: front}}, " members "}")

static void offer_in(struct server_world *m, struct str host, const char *ns, const char *name,
                     bool is_gateway, const char *labels)
{
    struct str text = arena_printf(
        &m->w.arena,
        "[{\"namespace\":\"%s\",\"name\":\"%s\",\"account\":\"%s\",%s,\"labels\":{%s}}]", ns, name,
        name, is_gateway ? "\"gateway\":true" : "\"port\":8080,\"servicePort\":80", labels);
    struct registration g;
    struct node *list;
    bool changed;

    registration_init(&g);
    WORLD_OK(&m->w, json_read(text, &m->w.arena, &list, &m->w.err));
    WORLD_OK(&m->w, registration_apply(&m->state, host, list, &g, &changed, &m->w.err));
    CHECK_INT(g.service_count, 1);
    registration_done(&g);
}

static void offer(struct server_world *m, struct str host, const char *name, bool is_gateway,
                  const char *labels)
{
    offer_in(m, host, "default", name, is_gateway, labels);
}

static int change(struct server_world *m, struct str host, const char *list, bool is_revocation)
{
    struct label_request r = {.list = str_from(list), .is_revocation = is_revocation};

    return label_grants_change(&m->state, registry_host(m->state.registry, host), &r, &m->alice,
                               &m->w.err);
}

static int carry(struct server_world *m, const char *services, const char *labels)
{
    struct registry_grant grants[ENROL_GRANTS_MAX];
    struct ledger_token t = {.id = STR("abc"), .grants = grants};

    WORLD_OK(&m->w,
             enrol_read_grants(str_from(services), false, grants, &t.grant_count, &m->w.err));
    return label_grants_of_token(&m->state, &t, str_from(labels), &m->alice, &m->w.err);
}

static void publish(struct server_world *m, struct str host)
{
    publish_host_soon(m->state.publish, host);
    WORLD_OK(&m->w, publish_now(m->state.publish, &m->w.err));
}

/* Report whether anything that is sent to the host, while it calls blog, contains the text. */
static bool is_sent(struct server_world *m, struct str host, const char *text)
{
    const struct map_entry *e;
    struct host_view v;
    bool has = false;

    publish(m, host);
    WORLD_OK(&m->w, host_view_make(&m->state, publish_catalog(m->state.publish),
                                   registry_host(m->state.registry, host), STR_NONE,
                                   STR("default/blog.default.svc.cluster.local"), &v, &m->w.err));
    for (size_t i = 0; (e = map_each(&v.resources.by_key, &i));)
        has |= text_has(str_from(((const struct resource *)e->value)->json), text);
    host_view_done(&v);
    return has;
}

static struct str status_of(struct server_world *m, struct str host)
{
    struct buf b;
    struct json_writer w = server_body(&b);
    struct str text;

    publish(m, host);
    label_grants_write(&m->state, registry_host(m->state.registry, host), &w);
    text = arena_str(&m->w.arena, buf_str(&b));
    buf_done(&b);
    return text;
}

static const struct {
    const char *documents, *grant;
    bool is_gateway;
} gifts[] = {
    {GATEWAY, "default/blog:role=front", true},
    {NETWORKING("Gateway", "all", "{" SERVERS "}"), "default/blog:weft/gateway=true", true},
    {NETWORKING("Gateway", "new", "{selector: {version: v2}, " SERVERS "}"),
     "default/blog:version=v2", true},
    {NETWORKING("Gateway", "both", "{selector: {version: v2, role: front}, " SERVERS "}"),
     "default/blog:role=front", true},
    {CREDENTIAL NETWORKING("DestinationRule", "out",
                           "{host: blog, workloadSelector: {matchLabels: {role: front}}, "
                           "trafficPolicy: {tls: {mode: MUTUAL, credentialName: pull}}}"),
     "default/blog:role=front", false},
    {CREDENTIAL NETWORKING(
         "DestinationRule", "out",
         "{host: blog, trafficPolicy: {tls: {mode: MUTUAL, credentialName: pull}}}"),
     "default/blog:weft/gateway=true", true},
    {CREDENTIAL DOCUMENT("extensions.istio.io/v1alpha1", "WasmPlugin", "module",
                         "{selector: {matchLabels: {app: vault}}, url: 'oci://127.0.0.1:9/m:1', "
                         "imagePullSecret: pull}"),
     "default/blog:app=vault", false},
    {MODULE("WasmPlugin", "url: 'file:///m', pluginConfig: {gift.test: 1}"),
     "default/blog:role=front", false},
    {MODULE("WasmPlugin", "url: 'file:///m', vmConfig: {env: [{name: K, value: gift.test}]}"),
     "default/blog:role=front", false},
    {MODULE("TrafficExtension", "wasm: {url: 'file:///m', pluginConfig: {k: gift.test}}"),
     "default/blog:role=front", true},
    {DOCUMENT("security.istio.io/v1", "RequestAuthentication", "tokens",
              "{selector: {matchLabels: {role: front}}, jwtRules: [{issuer: a, jwks: "
              "'{\"keys\":[{\"kty\":\"oct\",\"kid\":\"gift.test\",\"k\":\"YWJj\"}]}'}]}"),
     "default/blog:role=front", false},
    {DOCUMENT("mesh.istio.io/v1alpha1", "MeshConfig", "default, namespace: istio-system",
              "{extensionProviders: [{name: check, envoyExtAuthzHttp: {service: a.test, port: 80, "
              "includeAdditionalHeadersInCheck: {x-key: gift.test}}}]}")
         DOCUMENT("security.istio.io/v1", "AuthorizationPolicy", "custom",
                  "{selector: {matchLabels: {role: front}}, action: CUSTOM, provider: {name: "
                  "check}, rules: [{}]}"),
     "default/blog:role=front", false},
};

TEST_WITH_MODULES(a_document_gives_nothing_before_the_grant_that_status_names)
{
    for (size_t i = 0; i < COUNT(gifts); i++) {
        struct server_world m;
        struct str blog;

        server_open(&m);
        blog = server_add_host(&m, "blog", "blog");
        offer(&m, blog, "blog", gifts[i].is_gateway,
              "\"role\":\"front\",\"app\":\"vault\",\"version\":\"v2\"");
        server_apply(&m, gifts[i].documents);
        CHECK(!is_sent(&m, blog, "gift.test"));
        CHECK(text_has(status_of(&m, blog),
                       arena_printf(&m.w.arena, "weft host grant blog %s\"", gifts[i].grant).p));
        WORLD_OK(&m.w, change(&m, blog, gifts[i].grant, false));
        CHECK(is_sent(&m, blog, "gift.test"));
        CHECK(!text_has(status_of(&m, blog), "weft host grant"));
        WORLD_OK(&m.w, change(&m, blog, gifts[i].grant, true));
        CHECK(!is_sent(&m, blog, "gift.test"));
        server_close(&m);
    }
}

static void withdraw(struct server_world *m, struct str host)
{
    WORLD_OK(&m->w, registry_host_delete(m->state.registry, host, NULL, &m->w.err));
    publish(m, host);
}

static bool may_offer(struct server_world *m, struct str host, const char *ns, const char *name)
{
    return registry_may(m->state.registry, host, str_from(ns), str_from(name), str_from(name),
                        &m->w.err) == 0;
}

TEST_WITH_MODULES(a_label_that_gives_something_stays_with_its_first_service)
{
    static const char labels[] = "\"role\":\"front\",\"app\":\"vault\",\"version\":\"v2\"";

    for (size_t i = 0; i < COUNT(gifts); i++) {
        struct server_world m;
        struct str first, replica, blog;

        if (strstr(gifts[i].grant, "version")) /* all services share such a label */
            continue;
        server_open(&m);
        first = server_add_host(&m, "first", "");
        blog = server_add_host(&m, "blog", "");
        offer(&m, blog, "blog", false, "");
        server_apply(&m, gifts[i].documents);
        publish(&m, blog);
        offer(&m, first, "first", gifts[i].is_gateway, labels);
        CHECK(is_sent(&m, first, "gift.test"));
        offer(&m, blog, "blog", gifts[i].is_gateway, labels);
        CHECK(!is_sent(&m, blog, "gift.test"));
        offer_in(&m, blog, "other", "blog", gifts[i].is_gateway, labels);
        CHECK(!is_sent(&m, blog, "gift.test"));

        withdraw(&m, first);
        CHECK(!may_offer(&m, blog, "default", "first"));
        CHECK(strstr(m.w.err.text, "weft host grant blog default/first"));
        offer(&m, blog, "blog", !gifts[i].is_gateway, labels);
        CHECK(!is_sent(&m, blog, "gift.test"));
        offer(&m, blog, "blog", gifts[i].is_gateway, labels);
        CHECK(!is_sent(&m, blog, "gift.test"));
        CHECK(text_has(status_of(&m, blog),
                       arena_printf(&m.w.arena, "weft host grant blog %s\"", gifts[i].grant).p));
        WORLD_OK(&m.w, change(&m, blog, gifts[i].grant, false));
        CHECK(is_sent(&m, blog, "gift.test"));

        offer(&m, blog, "blog", false, "");
        publish(&m, blog);
        replica = server_add_host(&m, "replica", "first");
        offer(&m, replica, "first", gifts[i].is_gateway, labels);
        CHECK(is_sent(&m, replica, "gift.test"));
        server_close(&m);
    }
}

#define SAFE(selector)                                                                             \
    DOCUMENT("v1", "Service", "safe", "{selector: {" selector "}, ports: [{name: http, port: 80}]}")

TEST(no_other_host_gets_the_calls_of_a_service_by_labels_or_by_a_name)
{
    struct server_world m;
    struct str first, other;

    server_open(&m);
    first = server_add_host(&m, "first", "");
    other = server_add_host(&m, "other", "");
    server_apply(&m, SAFE("role: front, tier: pay"));
    publish(&m, first);
    CHECK(may_offer(&m, other, "default", "safe"));
    offer(&m, first, "first", false, "\"role\":\"front\",\"tier\":\"pay\",\"app\":\"vault\"");
    offer(&m, other, "other", false, "\"role\":\"front\""); /* one label at a time */
    offer(&m, other, "other", false, "\"tier\":\"pay\"");
    offer(&m, other, "other", false, "\"role\":\"front\",\"tier\":\"pay\"");
    CHECK(text_has(status_of(&m, other), "default/other:role=front default/other:tier=pay"));
    CHECK(!may_offer(&m, other, "default", "safe") && may_offer(&m, first, "default", "safe"));
    CHECK(may_offer(&m, other, "default", "vault"));
    server_apply(&m, SAFE("app: vault"));
    publish(&m, first);
    CHECK(!may_offer(&m, other, "default", "vault") && may_offer(&m, first, "default", "vault"));
    CHECK(may_offer(&m, other, "other", "vault"));
    server_close(&m);
}

TEST(labels_are_shared_on_one_host_and_before_a_document_gives_by_them)
{
    struct server_world m;
    struct str first, other;

    server_open(&m);
    first = server_add_host(&m, "first", "");
    other = server_add_host(&m, "other", "");
    server_apply(&m,
                 SAFE("tier: pay") DOCUMENT("security.istio.io/v1", "AuthorizationPolicy", "closed",
                                            "{selector: {matchLabels: {role: front}}}"));
    publish(&m, first);
    offer(&m, first, "first", false, "\"role\":\"front\",\"tier\":\"pay\"");
    offer(&m, first, "second", false, "\"tier\":\"pay\"");
    CHECK(text_has(status_of(&m, first), "default/second:tier=pay\"],\"refusedLabels\":[]"));
    offer(&m, other, "other", false, "\"role\":\"front\"");
    server_apply(&m, SAFE("role: front"));
    publish(&m, other);
    offer(&m, other, "other", false, "\"role\":\"front\"");
    CHECK(text_has(status_of(&m, other), "default/other:role=front\"],\"refusedLabels\":[]"));
    server_close(&m);
}

TEST(a_program_that_only_calls_leaves_the_role_to_the_first_gateway)
{
    struct server_world m;
    struct str cron, edge;

    server_open(&m);
    cron = server_add_host(&m, "cron", "");
    edge = server_add_host(&m, "edge", "");
    offer(&m, cron, "cron", true, "\"" CALLERS_LABEL "\":\"true\"");
    server_apply(&m, NETWORKING("Gateway", "all", "{" SERVERS "}"));
    publish(&m, edge);
    offer(&m, edge, "edge", true, "");
    CHECK(is_sent(&m, edge, "gift.test"));
    server_close(&m);
}

TEST_WITH_MODULES(a_program_that_only_calls_gets_nothing_that_is_meant_for_gateways)
{
    for (size_t i = 0; i < COUNT(gifts); i++) {
        struct server_world m;
        struct str desk;

        if (!strstr(gifts[i].documents, "kind: Gateway") && !strstr(gifts[i].grant, GATEWAY_LABEL))
            continue;
        server_open(&m);
        desk = server_add_host(&m, "desk", "");
        offer(&m, desk, "blog", true,
              "\"role\":\"front\",\"version\":\"v2\",\"" CALLERS_LABEL "\":\"true\"");
        CHECK(!text_has(status_of(&m, desk), GATEWAY_LABEL));
        server_apply(&m, gifts[i].documents);
        CHECK(!is_sent(&m, desk, "gift.test"));
        CHECK(!text_has(status_of(&m, desk), "weft host grant"));
        WORLD_OK(&m.w, change(&m, desk, gifts[i].grant, false)); /* as 0.8.0 has stored it */
        CHECK(!is_sent(&m, desk, "gift.test"));
        server_close(&m);
    }
}

TEST(a_policy_applies_by_a_label_without_a_grant)
{
    struct server_world m;
    struct str blog;

    server_open(&m);
    blog = server_add_host(&m, "blog", "blog");
    offer(&m, blog, "blog", false, "\"role\":\"front\"");
    server_apply(&m, DOCUMENT("security.istio.io/v1", "AuthorizationPolicy", "closed",
                              "{selector: {matchLabels: {role: front}}}"));
    CHECK(is_sent(&m, blog, "closed"));
    CHECK(!text_has(status_of(&m, blog), "weft host grant"));
    server_close(&m);
}

TEST(a_network_gateway_needs_the_grant)
{
    struct server_world m;
    struct str blog;

    server_open(&m);
    blog = server_add_host(&m, "blog", "blog");
    offer(&m, blog, "blog", true, "\"role\":\"front\",\"" NETWORK_LABEL "\":\"south\"");
    server_apply(&m, NETWORKING("Gateway", "cross",
                                "{selector: {role: front}, servers: [{port: {number: 15443, name: "
                                "tls, protocol: TLS}, tls: {mode: AUTO_PASSTHROUGH}, hosts: "
                                "['*.local']}]}"));
    publish(&m, blog);
    CHECK_INT(publish_catalog(m.state.publish)->gateway_count, 0);
    WORLD_OK(&m.w, change(&m, blog, "blog:role=front", false));
    publish(&m, blog);
    CHECK_INT(publish_catalog(m.state.publish)->gateway_count, 1);
    server_close(&m);
}

#define NAME_LABEL "gateway.networking.k8s.io/gateway-name"

TEST(the_label_of_a_gateway_comes_with_its_name)
{
    struct server_world m;
    struct str edge, blog, free_host;

    server_open(&m);
    edge = server_add_host(&m, "edge", "edge");
    blog = server_add_host(&m, "blog", "blog");
    free_host = server_add_host(&m, "other", "");
    server_apply(
        &m, NETWORKING("Gateway", "public", "{selector: {" NAME_LABEL ": edge}, " SERVERS "}"));
    offer(&m, edge, "edge", true, "\"" NAME_LABEL "\":\"edge\"");
    offer(&m, blog, "blog", true, "\"" NAME_LABEL "\":\"edge\"");
    offer(&m, free_host, "other", true, "\"" NAME_LABEL "\":\"edge\"");
    CHECK(is_sent(&m, edge, "gift.test"));
    CHECK(!is_sent(&m, blog, "gift.test"));
    CHECK(!is_sent(&m, free_host, "gift.test"));
    server_close(&m);
}

/* The text for a host without the grant is a copy, which a change must replace too. */
TEST(a_policy_without_its_secrets_follows_a_change)
{
#define TOKENS(issuer)                                                                             \
    DOCUMENT("security.istio.io/v1", "RequestAuthentication", "tokens",                            \
             "{selector: {matchLabels: {role: front}}, jwtRules: [{issuer: " issuer ", jwks: "     \
             "'{\"keys\":[{\"kty\":\"oct\",\"k\":\"YWJj\"}]}'}]}")
    static const char *const versions[] = {TOKENS("first.test"), TOKENS("second.test")};
    struct server_world m;
    struct str blog;

    server_open(&m);
    blog = server_add_host(&m, "blog", "blog");
    offer(&m, blog, "blog", false, "\"role\":\"front\"");
    for (size_t i = 0; i < COUNT(versions); i++) {
        struct label labels[] = {{STR("role"), STR("front")}};
        const struct local_service s = {.ns = STR("default"),
                                        .name = STR("blog"),
                                        .labels = {labels, 1},
                                        .ungranted = {labels, 1}};
        const struct viewer v = {
            .ns = s.ns, .services = &s, .service_count = 1, .subscriptions = &(struct map){0}};
        const struct view_item *sent;
        struct view all = {0};

        server_apply(&m, versions[i]);
        publish(&m, blog);
        catalog_share_view(publish_catalog(m.state.publish), &v, publish_views(m.state.publish),
                           &all, NULL);
        sent = map_get(&all.own, STR("object/RequestAuthentication/default/tokens"));
        CHECK(sent && !text_has(str_from(sent->resource->json), "YWJj"));
        CHECK(text_has(str_from(sent->resource->json), i ? "second.test" : "first.test"));
        view_done(&all);
    }
    server_close(&m);
}

TEST(an_unrestricted_host_takes_only_free_labels)
{
    struct server_world m;
    struct str edge, other;

    server_open(&m);
    edge = server_add_host(&m, "edge", "");
    other = server_add_host(&m, "other", "");
    server_apply(&m,
                 GATEWAY NETWORKING("Gateway", "named", "{selector: {app: door}, " SERVERS "}"));
    offer(&m, other, "other", false, "\"role\":\"front\""); /* does not count for a gateway */
    offer(&m, edge, "edge", true, "\"role\":\"front\",\"app\":\"door\"");
    CHECK(is_sent(&m, edge, "public") && is_sent(&m, edge, "named"));
    offer(&m, other, "other", true, "\"role\":\"front\"");
    CHECK(!is_sent(&m, other, "gift.test"));
    offer(&m, other, "door", true, "\"app\":\"door\"");
    CHECK(!is_sent(&m, other, "gift.test"));

    server_apply(&m, DOCUMENT("v1", "Service", "safe",
                              "{selector: {app: vault}, ports: [{name: http, port: 80}]}"));
    offer(&m, edge, "vault", false, "\"app\":\"vault\"");
    offer(&m, other, "wiki", false, "\"app\":\"vault\"");
    CHECK(!text_has(status_of(&m, edge), "weft host grant"));
    CHECK(text_has(status_of(&m, other), "weft host grant other default/wiki:app=vault"));
    server_close(&m);
}

TEST(a_gateway_of_the_root_namespace_takes_only_free_labels)
{
    struct server_world m;
    struct str east, west;

    server_open(&m);
    east = server_add_host(&m, "east", "istio-system/east");
    west = server_add_host(&m, "west", "istio-system/west");
    server_apply(&m, GATEWAY);
    offer_in(&m, east, "istio-system", "east", true, "\"role\":\"front\"");
    offer_in(&m, west, "istio-system", "west", true, "\"role\":\"front\"");
    CHECK(is_sent(&m, east, "gift.test"));
    CHECK(!is_sent(&m, west, "gift.test"));
    server_close(&m);
}

TEST_WITH_MODULES(a_label_of_a_token_is_only_for_hosts_that_were_granted_the_service)
{
    struct server_world m;
    struct str early, root, edge;

    server_open(&m);
    early = server_add_host(&m, "early", "");
    root = server_add_host(&m, "root", "istio-system/door");
    server_apply(&m,
                 GATEWAY MODULE("WasmPlugin", "url: 'file:///m', pluginConfig: {k: gift.test}"));
    WORLD_OK(&m.w, carry(&m, "edge", "role=front"));
    offer(&m, early, "early", true, "\"role\":\"front\"");
    CHECK(!is_sent(&m, early, "gift.test"));
    offer(&m, early, "early", false, "\"role\":\"front\"");
    CHECK(!is_sent(&m, early, "gift.test"));
    offer(&m, early, "edge", true, "\"role\":\"front\"");
    CHECK(!is_sent(&m, early, "gift.test"));
    offer(&m, early, "early", false, "");
    offer_in(&m, root, "istio-system", "door", true, "\"role\":\"front\"");
    CHECK(!is_sent(&m, root, "gift.test"));
    edge = server_add_host(&m, "edge", "edge");
    offer(&m, edge, "edge", true, "\"role\":\"front\"");
    CHECK(is_sent(&m, edge, "gift.test"));
    CHECK(text_has(status_of(&m, edge), "default/edge:role=front\"],\"refusedLabels\":[]"));
    WORLD_OK(&m.w, change(&m, edge, "edge:role=front", true));
    CHECK(!is_sent(&m, edge, "gift.test"));
    server_close(&m);
}

TEST(a_gateway_of_the_root_namespace_takes_no_label_beside_those_of_its_token)
{
    struct server_world m;
    struct str east;

    server_open(&m);
    east = server_add_host(&m, "east", "istio-system/east");
    server_apply(&m, GATEWAY);
    WORLD_OK(&m.w, carry(&m, "istio-system/east", "role=back"));
    offer_in(&m, east, "istio-system", "east", true, "\"role\":\"front\"");
    CHECK(!is_sent(&m, east, "gift.test"));
    server_close(&m);
}

TEST_WITH_MODULES(a_revoked_label_is_not_taken_again)
{
    for (int is_gateway = 0; is_gateway < 2; is_gateway++) {
        struct server_world m;
        struct str edge;

        server_open(&m);
        edge = server_add_host(&m, "edge", "");
        server_apply(&m, MODULE("WasmPlugin", "url: 'file:///m', pluginConfig: {k: gift.test}"));
        offer(&m, edge, "edge", is_gateway, "\"role\":\"front\"");
        CHECK(is_sent(&m, edge, "gift.test"));
        WORLD_OK(&m.w, change(&m, edge, "edge:role=front", true));
        offer(&m, edge, "edge", is_gateway, "\"role\":\"front\"");
        WORLD_OK(&m.w, label_grants_adopt(&m.state, &m.w.err));
        CHECK(!is_sent(&m, edge, "gift.test"));
        WORLD_OK(&m.w, change(&m, edge, "edge:role=front", false));
        CHECK(is_sent(&m, edge, "gift.test"));
        server_close(&m);
    }
}

TEST(a_restore_repeats_only_the_revocations_that_followed_the_backup)
{
    struct server_world worlds[2], *restored = &worlds[0], *before = &worlds[1];
    struct str blog[2];
    size_t revoked = 0;
    bool is_reserved;

    for (size_t i = 0; i < COUNT(worlds); i++) {
        server_open(&worlds[i]);
        blog[i] = server_add_host(&worlds[i], "blog", "blog");
        server_apply(&worlds[i], GATEWAY);
        offer(&worlds[i], blog[i], "blog", true, "\"role\":\"front\"");
        WORLD_OK(&worlds[i].w, change(&worlds[i], blog[i], "blog:role=front", false));
    }
    WORLD_OK(&before->w, change(before, blog[1], "blog:role=front", true));
    WORLD_OK(&before->w, carry(before, "edge", "role=back"));
    for (int is_later = 1; is_later >= 0; is_later--) {
        WORLD_OK(&restored->w, label_rows_carry_over(restored->state.store, before->state.store,
                                                     before->alice.now_ms + is_later,
                                                     &restored->alice, &revoked, &restored->w.err));
        WORLD_OK(&restored->w, label_is_reserved(restored->state.store, STR("role=back"),
                                                 &is_reserved, &restored->w.err));
        CHECK_INT(is_sent(restored, blog[0], "gift.test"), is_later);
        CHECK_INT(revoked, !is_later);
        CHECK_INT(is_reserved, !is_later);
    }
    server_close(before);
    server_close(restored);
}

TEST(a_workload_group_grants_its_labels)
{
    struct server_world m;
    struct str blog;

    server_open(&m);
    blog = server_add_host(&m, "blog", "blog");
    server_apply(&m, NETWORKING("WorkloadGroup", "blog",
                                "{template: {labels: {role: front}, ports: {http: 8080}}}"));
    publish(&m, blog);
    offer(&m, blog, "blog", false, "\"role\":\"front\",\"tier\":\"top\"");
    CHECK(text_has(status_of(&m, blog), "\"labelGrants\":[\"default/blog:role=front\"]"));
    server_close(&m);
}

TEST(labels_of_an_earlier_release_are_adopted_once)
{
    struct server_world m;
    struct str edge, blog;

    server_open(&m);
    world_delete(&m.w, "/labels-adopted"); /* as in the store of that release */
    edge = server_add_host(&m, "edge", "edge");
    blog = server_add_host(&m, "blog", "blog");
    server_apply(&m, GATEWAY);
    offer(&m, edge, "edge", true, "\"role\":\"front\"");
    CHECK(!is_sent(&m, edge, "gift.test"));
    WORLD_OK(&m.w, label_grants_adopt(&m.state, &m.w.err));
    offer(&m, blog, "blog", true, "\"role\":\"front\"");
    WORLD_OK(&m.w, label_grants_adopt(&m.state, &m.w.err));
    CHECK(is_sent(&m, edge, "gift.test"));
    CHECK(!is_sent(&m, blog, "gift.test"));
    server_close(&m);
}

TEST(a_bad_command_changes_nothing)
{
    static const char *const bad[] = {"role=front",     "blog:=front", "blog:a=b c",
                                      "blog:a=b,blog",  "a/b/c:a=b",   "blog:a=b,wiki:a=b",
                                      "wiki:role=front"};
    struct server_world m;
    struct str blog, edge, many = STR("blog:a=b");
    int64_t seq;

    server_open(&m);
    blog = server_add_host(&m, "blog", "blog");
    edge = server_add_host(&m, "edge", "");
    offer(&m, edge, "edge", true, "\"role\":\"front\"");
    seq = store_seq(m.state.store);
    for (size_t i = 0; i < COUNT(bad); i++)
        CHECK_INT(change(&m, blog, bad[i], false), -1);
    CHECK(change(&m, blog, "blog:a=b", true) && m.w.err.code == ERR_MISSING);
    CHECK(carry(&m, "", "a=b") && carry(&m, "blog", "a=b,c") && carry(&m, "blog", "a=b c"));
    for (unsigned i = 0; i < LABEL_ROW_MAX; i++)
        many = arena_printf(&m.w.arena, "%.*s,blog:a=%u", STR_ARG(many), i);
    CHECK(change(&m, blog, many.p, false) && m.w.err.code == ERR_LIMIT);
    CHECK_INT(store_seq(m.state.store), seq);
    server_close(&m);
}
