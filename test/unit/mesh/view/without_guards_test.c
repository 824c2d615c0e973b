/* Who gets passwords and limits on bodies, and in which form; the labels of sessions. */
#include "test/unit/fixtures/catalog_world.h"

#include "mesh/catalog/sync.h"

#define HASH "$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy"
#define PASSWORD                                                                                   \
    "---\napiVersion: weft/v1\nkind: Credential\nmetadata: {name: staff, namespace: shop}\n"       \
    "spec: {users: [{name: alice, passwordHash: '" HASH "'}]}\n"                                   \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"                           \
    "metadata: {name: staff, namespace: shop}\nspec: {selector: {matchLabels: {app: reviews}}, "   \
    "action: CUSTOM, provider: {credentialName: staff}, rules: [{}]}\n"
#define LIMITED                                                                                    \
    RULE("VirtualService", "reviews", "shop",                                                      \
         "{hosts: [reviews], http: [{match: [{uri: {prefix: /upload}}], maxRequestBytes: 5, "      \
         "route: [{destination: {host: reviews}}]}, {route: [{destination: {host: ratings}}]}]}")
#define POLICY_KEY "object/AuthorizationPolicy/shop/staff"

static void start(struct world *w, const char *documents, const char *labels, bool is_old)
{
    world_init(w, documents);
    two_services(w);
    w->own[w->viewer.service_count++] =
        (struct local_service){.ns = STR("shop"), .labels = labels_of(w, labels)};
    w->viewer.lacks_guards = is_old;
}

static bool has_text(const struct world *w, const char *key, const char *text)
{
    const struct resource *r = map_get(&w->seen.by_key, str_from(key));
    size_t at;

    CHECK(r);
    return str_find(str_from(r->json), str_from(text), &at);
}

TEST(users_go_only_to_hosts_that_the_policy_selects)
{
    struct world w;

    start(&w, PASSWORD, "app=reviews", false);
    CHECK_TEXT(seen(&w), POLICY_KEY " object/Credential/shop/staff");
    CHECK(has_text(&w, "object/Credential/shop/staff", HASH));
    world_done(&w);
    start(&w, PASSWORD, "app=ratings", false);
    CHECK_TEXT(seen(&w), "");
    world_done(&w);
}

TEST(an_old_agent_gets_a_policy_that_refuses)
{
    struct world w;

    start(&w, PASSWORD, "app=reviews", true);
    CHECK_TEXT(seen(&w), POLICY_KEY);
    CHECK(has_text(&w, POLICY_KEY, "CUSTOM") && !has_text(&w, POLICY_KEY, "credentialName"));
    world_done(&w);
}

TEST(an_agent_without_apr1_gets_only_the_other_users)
{
    const char *at = strstr(PASSWORD, "{name: alice");
    char text[1024];
    struct world w;

    snprintf(text, sizeof(text),
             "%.*s{name: bob, passwordHash: $apr1$a$0123456789012345678901}, %s",
             (int)(strlen(PASSWORD) - strlen(at)), PASSWORD, at);
    start(&w, text, "app=reviews", false);
    w.viewer.lacks_apr1 = true;
    (void)seen(&w);
    CHECK(has_text(&w, "object/Credential/shop/staff", "alice"));
    CHECK(!has_text(&w, "object/Credential/shop/staff", "bob"));
    world_done(&w);
}

TEST(an_old_agent_gets_a_rule_that_refuses)
{
    static const char key[] = "object/VirtualService/shop/reviews";
    struct world w;

    for (int is_old = 0; is_old < 2; is_old++) {
        start(&w, LIMITED, "app=details", is_old);
        subscribe(&w, "shop/reviews.shop.svc.cluster.local");
        CHECK(strstr(seen(&w), key));
        CHECK_INT(has_text(&w, key, "maxRequestBytes"), !is_old);
        CHECK_INT(has_text(&w, key, "\"status\":503"), is_old);
        CHECK(has_text(&w, key, "/upload") && has_text(&w, key, "ratings"));
        world_done(&w);
    }
}

#define NAME_LABEL "gateway.networking.k8s.io/gateway-name"
#define ATTACHED                                                                                   \
    RULE("Gateway", "edge", "shop",                                                                \
         "{selector: {" NAME_LABEL                                                                 \
         ": edge}, servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}]}")    \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"                           \
    "metadata: {name: staff, namespace: shop}\nspec: {targetRefs: [{kind: Service, name: "         \
    "reviews}, "                                                                                   \
    "{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]}\n"

TEST(a_gateway_is_never_served_without_the_policy_that_names_it)
{
    static const struct {
        const char *name, *labels;
        bool is_gateway, is_old, gets_gateway, gets_policy;
    } rows[] = {
        {"front", NAME_LABEL "=edge", true, false, true, true},
        {"front", NAME_LABEL "=edge", true, true, false, true}, /* for the Service alone */
        {"edge", NAME_LABEL "=other", true, false, false, false},
        {"reviews", "app=reviews", true, false, false, false},
        {"edge", NAME_LABEL "=edge", false, false, false, false},
        {"reviews", "app=reviews", false, false, false, true},
        {"reviews", "app=reviews", false, true, false, true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct world w;
        const char *keys;

        start(&w, ATTACHED, rows[i].labels, false);
        w.own[0].name = str_from(rows[i].name);
        w.own[0].is_gateway = rows[i].is_gateway;
        w.viewer.lacks_gateway_targets = rows[i].is_old;
        keys = seen(&w);
        CHECK_INT(strstr(keys, "object/Gateway/shop/edge") != NULL, rows[i].gets_gateway);
        CHECK_INT(strstr(keys, POLICY_KEY) != NULL, rows[i].gets_policy);
        if (rows[i].gets_policy)
            CHECK_INT(has_text(&w, POLICY_KEY, "\"Gateway\""), !rows[i].is_old);
        world_done(&w);
    }
}

TEST(the_label_of_a_document_replaces_that_of_a_registration)
{
    struct world w;

    world_init(&w, "apiVersion: v1\nkind: Service\nmetadata: {name: a, namespace: shop, labels: "
                   "{" SESSION_COOKIE_LABEL ": z}}\nspec: {ports: [{port: 80}]}\n");
    registered(&w, "shop", "a", "10.0.0.1", 80, 80, SESSION_COOKIE_LABEL "=x");
    registered(&w, "shop", "b", "10.0.0.2", 80, 80, SESSION_COOKIE_LABEL "=y");
    registered(&w, "shop", "b", "10.0.0.3", 80, 80, SESSION_COOKIE_LABEL "=x");
    build(&w);
    CHECK_STR(service(&w, "shop/a.shop.svc.cluster.local")->session_cookie, "z");
    CHECK_STR(service(&w, "shop/b.shop.svc.cluster.local")->session_cookie, "x");
    world_done(&w);
}
