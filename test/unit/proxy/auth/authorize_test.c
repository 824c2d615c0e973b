/* AuthorizationPolicies by their meaning: what each lets pass, on both sides of every boundary. */
#include "mesh/format/json.h"
#include "proxy/auth/authorize.h"
#include "test/unit/fixtures/compile_world.h"

/* What somebody asks for: "peer=shop/cart path=/a x-user=ann". Every word is optional; "tcp" is no
 * HTTP. */
struct asked {
    struct arena arena;
    struct stream stream;
    struct connection_info client;
    struct identity peer;
    struct token_facts token;
    struct stream_info info;
    char uri[128];
};

static void set(struct asked *a, struct str name, struct str value)
{
    struct http_head *h = &a->stream.in_head;
    struct err err;

    if (str_eq(name, STR("peer"))) {
        snprintf(a->uri, sizeof(a->uri), "spiffe://cluster.local/ns/%.*s/sa/%.*s",
                 (int)((const char *)memchr(value.p, '/', value.n) - value.p), value.p,
                 (int)(value.p + value.n - (const char *)memchr(value.p, '/', value.n) - 1),
                 (const char *)memchr(value.p, '/', value.n) + 1);
        a->client.peer_uri = str_from(a->uri);
        a->client.is_mutual = true;
        CHECK(identity_parse(a->client.peer_uri, &a->peer, &err) == 0);
        a->client.peer = &a->peer;
    } else if (str_eq(name, STR("claims"))) {
        struct node *claims;

        CHECK(json_read(value, &a->arena, &claims, &err) == 0);
        a->token.claims = claims;
        a->info.token = &a->token;
    } else if (str_eq(name, STR("ip"))) {
        CHECK(addr_parse_ip(value, &a->client.remote));
    } else if (str_eq(name, STR("balancer"))) {
        CHECK(addr_parse_ip(value, &a->client.balancer));
    } else if (str_eq(name, STR("sni"))) {
        a->client.sni = value;
    } else if (str_eq(name, STR("path"))) {
        h->path = value;
    } else if (str_eq(name, STR("host"))) {
        h->authority = value;
    } else if (str_eq(name, STR("method"))) {
        h->method = value;
    } else {
        http_add(h, name, value);
    }
}

static void asked_init(struct asked *a, const char *text)
{
    static const struct listener inbound = {.kind = LISTENER_INBOUND};
    struct str list = str_from(text), word, name;

    memset(a, 0, sizeof(*a));
    arena_init(&a->arena);
    http_head_init(&a->stream.in_head, &a->arena, true);
    a->stream.in_head.method = STR("GET");
    a->stream.in_head.authority = STR("web.test");
    a->stream.in_head.path = STR("/");
    CHECK(addr_parse(STR("10.0.0.1:1000"), &a->client.remote));
    CHECK(addr_parse(STR("10.0.0.2:9000"), &a->client.original));
    a->info = (struct stream_info){.client = &a->client, .arena = &a->arena, .stream = &a->stream};
    while (str_next(&list, ' ', &word)) {
        if (str_eq(word, STR("tcp")))
            a->info.stream = NULL;
        else if (str_eq(word, STR("inbound")))
            a->info.listener = &inbound;
        else if (str_cut(&word, '=', &name))
            set(a, name, word);
    }
}

/* A policy of the workload, and whether requests pass: "+GET passes" or "-and this does not". */
struct row {
    const char *spec;
    const char *asked[10];
};

static void check_rows(const char *action, const struct row *rows, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct world w;
        const struct listener *l;

        world_init(&w);
        world_local(&w, "default", "web", 9000, "", "app=web");
        world_apply(
            &w, arena_printf(&w.arena,
                             "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"
                             "metadata: {name: p, namespace: default}\nspec: {action: %s, %s}\n",
                             action, rows[i].spec)
                    .p);
        world_compile(&w);
        l = snapshot_inbound(w.s, 9000);
        for (size_t k = 0; rows[i].asked[k]; k++) {
            struct asked a;
            bool passes;

            asked_init(&a, rows[i].asked[k] + 1);
            passes = authorize(l->policies, l->policy_count, &a.info, NULL, NULL);
            if (passes != (rows[i].asked[k][0] == '+'))
                fail_msg("%s %s: \"%s\" %s", action, rows[i].spec, rows[i].asked[k] + 1,
                         passes ? "passes" : "is refused");
            arena_done(&a.arena);
        }
        world_done(&w);
    }
}

#define ALLOW(rows) check_rows("ALLOW", rows, COUNT(rows))
#define DENY(rows)  check_rows("DENY", rows, COUNT(rows))

TEST(an_empty_rule_always_matches_and_an_empty_policy_never)
{
    static const struct row allow[] = {
        {"rules: []", {"-", "-peer=shop/cart", "-tcp"}},
        {"rules: [{}]", {"+", "+tcp"}},
    };
    static const struct row deny[] = {
        {"rules: [{}]", {"-", "-tcp"}},
    };

    ALLOW(allow);
    DENY(deny);
}

TEST(sources_are_told_apart)
{
    static const struct row rows[] = {
        {"rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/cart]}}]}]",
         {"+peer=shop/cart", "-peer=shop/cart2", "-peer=shop2/cart", "-", "+peer=shop/cart tcp",
          "-tcp"}},
        {"rules: [{from: [{source: {principals: ['*']}}]}]", {"+peer=a/b", "-"}},
        {"rules: [{from: [{source: {principals: ['*/sa/cart']}}]}]",
         {"+peer=a/cart", "-peer=a/b", "-"}},
        {"rules: [{from: [{source: {principals: ['cluster.local/ns/shop/*']}}]}]",
         {"+peer=shop/b", "-peer=shopping/b", "-"}},
        {"rules: [{from: [{source: {notPrincipals: ['cluster.local/ns/a/sa/b']}}]}]",
         {"-peer=a/b", "+peer=a/c", "+"}},
        {"rules: [{from: [{source: {namespaces: [shop]}}]}]",
         {"+peer=shop/a", "-peer=shop2/a", "-"}},
        {"rules: [{from: [{source: {namespaces: ['s*p', 'x*']}}]}]",
         {"+peer=shop/a", "+peer=sp/a", "+peer=x/a", "-peer=shops/a"}},
        {"rules: [{from: [{source: {notNamespaces: [shop]}}]}]",
         {"-peer=shop/a", "+peer=shop2/a", "+"}},
        {"rules: [{from: [{source: {serviceAccounts: [cart, shop/till]}}]}]",
         {"+peer=default/cart", "+peer=shop/till", "-peer=shop/cart", "-peer=default/till", "-"}},
        {"rules: [{from: [{source: {trustDomains: ['cluster.*']}}]}]", {"+peer=a/b", "-"}},
        {"rules: [{from: [{source: {trustDomains: [other]}}]}]", {"-peer=a/b", "-"}},
        {"rules: [{from: [{source: {ipBlocks: [10.1.0.0/16, 1.2.3.4, '2001:db8::/33']}}]}]",
         {"+ip=10.1.2.3", "-ip=10.2.2.3", "+ip=1.2.3.4", "-ip=1.2.3.5",
          "+ip=2001:db8:1::", "-ip=2001:db8:8000::"}},
        {"rules: [{from: [{source: {notRemoteIpBlocks: [10.1.0.0/16]}}]}]",
         {"-ip=10.1.2.3", "+ip=10.2.2.3"}},
        {"rules: [{from: [{source: {requestPrincipals: ['*']}}]}]", {"-", "-peer=a/b", "-tcp"}},
        {"rules: [{from: [{source: {notRequestPrincipals: ['*']}}]}]", {"+", "-tcp"}},
        {"rules: [{from: [{source: {namespaces: [a], ipBlocks: [10.0.0.0/8]}}, {source: "
         "{namespaces: [b]}}]}]",
         {"+peer=a/x", "-peer=a/x ip=11.0.0.1", "+peer=b/x ip=11.0.0.1", "-"}},
    };

    ALLOW(rows);
}

TEST(operations_are_told_apart)
{
    static const struct row rows[] = {
        {"rules: [{to: [{operation: {paths: [/a]}}]}]",
         {"+path=/a", "+path=/a?x=1", "-path=/a/", "-path=/A", "-path=/ab", "-tcp"}},
        {"rules: [{to: [{operation: {paths: [/a*, '*.html', '/x/*/y*']}}]}]",
         {"+path=/ab", "+path=/b.html", "-path=/b.html5", "-path=/x/1/y", "+path=/x/*/y1"}},
        {"rules: [{to: [{operation: {paths: ['/a/{*}/c']}}]}]",
         {"+path=/a/b/c", "-path=/a//c", "-path=/a/b/b/c", "-path=/a/b", "-path=/a/b/c/"}},
        {"rules: [{to: [{operation: {paths: ['/allow/{**}', '/s/{**}/c']}}]}]",
         {"+path=/allow/", "-path=/allow", "+path=/allow/a/b.txt", "+path=/s//c", "-path=/s/c",
          "+path=/s/a/b/c", "-path=/s/a/d"}},
        {"rules: [{to: [{operation: {notPaths: ['/a*']}}]}]", {"-path=/a", "+path=/b"}},
        {"rules: [{to: [{operation: {hosts: ['*.COM', foo.test]}}]}]",
         {"+host=a.com", "+host=A.CoM", "-host=com", "+host=FOO.test", "-host=foo.test:8080"}},
        {"rules: [{to: [{operation: {methods: [GET], notHosts: [a.test]}}]}]",
         {"+method=GET", "-method=POST", "-host=a.test"}},
        {"rules: [{to: [{operation: {ports: ['9000']}}]}]", {"+", "+tcp"}},
        {"rules: [{to: [{operation: {ports: ['9001']}}]}]", {"-", "-tcp"}},
        {"rules: [{to: [{operation: {notPorts: ['9001']}}]}]", {"+", "+tcp"}},
    };

    ALLOW(rows);
}

TEST(conditions_are_told_apart)
{
    static const struct row rows[] = {
        {"rules: [{when: [{key: 'request.headers[X-User]', values: [ann, 'b*']}]}]",
         {"+x-user=ann", "+x-user=bob", "-x-user=Ann", "-", "-x-user=ann x-user=eve"}},
        {"rules: [{when: [{key: 'request.headers[x]', values: ['*']}]}]", {"+x=1", "+x=", "-"}},
        {"rules: [{when: [{key: 'request.headers[x]', notValues: [a]}]}]", {"-x=a", "+x=b", "+"}},
        {"rules: [{when: [{key: 'request.experimental.inline.headers[X]', values: [b, 'c*']}]}]",
         {"+x=a,b", "+x=a x=b", "+x=cd,e", "-x=ab", "-"}},
        {"rules: [{when: [{key: connection.sni, values: ['*.test']}]}]",
         {"+sni=a.test", "-sni=a.com", "-", "+sni=a.test tcp"}},
        {"rules: [{when: [{key: source.ip, values: [10.0.0.0/30]}, {key: destination.port, values: "
         "['9000']}]}]",
         {"+", "-ip=10.0.0.4", "+tcp"}},
        {"rules: [{when: [{key: destination.ip, values: [10.0.0.2]}]}]", {"+"}},
        {"rules: [{when: [{key: source.serviceAccount, values: [cart]}]}]",
         {"+peer=default/cart", "-peer=a/cart"}},
        {"rules: [{when: [{key: 'request.auth.claims[group]', values: [a]}]}]", {"-", "-tcp"}},
        {"rules: [{when: [{key: source.namespace, values: [a]}]}, {to: [{operation: {paths: "
         "[/b]}}]}]",
         {"+peer=a/x", "+path=/b", "-"}},
    };

    ALLOW(rows);
}

#define LONG_LIST "[a, b, c, d, e, f, g, 'h*', '*i']"

TEST(each_value_of_a_claim_or_header_is_looked_up_in_a_long_list)
{
    static const struct row rows[] = {
        {"rules: [{when: [{key: 'request.auth.claims[g]', notValues: " LONG_LIST "}]}]",
         {"+", "+claims={\"g\":[\"x\",\"A\"]}", "-claims={\"g\":\"hx\"}",
          "-claims={\"g\":[\"x\",\"xi\"]}"}},
        {"rules: [{when: [{key: 'request.auth.claims[g]', values: " LONG_LIST "}]}]",
         {"-", "-claims={\"g\":[\"x\",\"A\"]}", "+claims={\"g\":[\"x\",\"g\"]}"}},
        {"rules: [{when: [{key: 'request.experimental.inline.headers[g]', notValues: " LONG_LIST
         "}]}]",
         {"+g=x,y", "-g=x,a"}},
    };

    ALLOW(rows);
}

TEST(deny_rules_ignore_http_conditions_on_tcp)
{
    static const struct row rows[] = {
        {"rules: [{to: [{operation: {methods: [GET]}}]}]", {"-", "+method=PUT", "-tcp"}},
        {"rules: [{to: [{operation: {methods: [GET], ports: ['9001']}}]}]", {"+", "+tcp"}},
        {"rules: [{from: [{source: {namespaces: [a]}}], to: [{operation: {paths: [/x]}}]}]",
         {"-peer=a/b path=/x", "+peer=a/b", "-peer=a/b tcp", "+tcp"}},
        {"rules: [{from: [{source: {notRequestPrincipals: ['*']}}]}]", {"-", "-tcp"}},
    };

    DENY(rows);
}

#define CONNECT "inbound method=CONNECT host=a.test:443"

TEST(connect_to_an_application_may_carry_any_method_and_path)
{
    static const struct row allow[] = {
        {"rules: [{to: [{operation: {hosts: ['a.test:443']}}]}]", {"+" CONNECT}},
        {"rules: [{to: [{operation: {methods: [CONNECT]}}]}]", {"+" CONNECT}},
        {"rules: [{to: [{operation: {notMethods: [PUT]}}]}]", {"-" CONNECT, "+inbound"}},
        {"rules: [{to: [{operation: {paths: [/]}}]}]", {"-" CONNECT, "+method=CONNECT"}},
        {"rules: [{to: [{operation: {notPaths: [/x]}}]}]", {"-" CONNECT}},
    };
    static const struct row deny[] = {
        {"rules: [{to: [{operation: {hosts: [a.test]}}]}]", {"-" CONNECT}},
        {"rules: [{to: [{operation: {hosts: [b.test], paths: [/x]}}]}]", {"+" CONNECT}},
        {"rules: [{to: [{operation: {methods: [PUT]}}]}]", {"-" CONNECT}},
        {"rules: [{to: [{operation: {notMethods: [GET, CONNECT]}}]}]", {"+" CONNECT}},
        {"rules: [{to: [{operation: {paths: [/x]}}]}]", {"-" CONNECT, "+method=CONNECT"}},
        {"rules: [{to: [{operation: {notPaths: [/]}}]}]", {"-" CONNECT}},
    };

    ALLOW(allow);
    DENY(deny);
}

/* Applications may read a path further than the mesh does. */
TEST(forbidden_paths_match_with_merged_and_decoded_slashes)
{
    static const struct row deny[] = {
        {"rules: [{to: [{operation: {paths: ['/admin*']}}]}]",
         {"-path=//admin", "-path=/x%2F..%2Fadmin", "-path=/%5cadmin", "+path=/x//admin",
          "+path=/x%2Fadmin"}},
        {"rules: [{to: [{operation: {notPaths: ['/open/*']}}]}]",
         {"+path=/open/a%2Fb", "-path=/open/..%2Fadmin", "-path=//open/a"}},
    };
    static const struct row allow[] = {
        {"rules: [{to: [{operation: {notPaths: ['/admin*']}}]}]",
         {"-path=//admin", "+path=/a%2Fb"}},
        {"rules: [{to: [{operation: {paths: ['/a%2Fb', /c/d]}}]}]",
         {"+path=/a%2Fb", "-path=/c%2Fd"}},
    };

    DENY(deny);
    ALLOW(allow);
}

/* Each spelling against each way of forbidding the value. */
static void check_spellings(const char *field, const char *not_field, const char *value,
                            const char *const *asked)
{
    char deny[200], allow[200];

    (void)snprintf(deny, sizeof(deny), "rules: [{to: [{operation: {%s: ['%s']}}]}]", field, value);
    (void)snprintf(allow, sizeof(allow), "rules: [{to: [{operation: {%s: ['%s']}}]}]", not_field,
                   value);
    for (; *asked; asked++) {
        check_rows("DENY", &(struct row){deny, {*asked}}, 1);
        check_rows("ALLOW", &(struct row){allow, {*asked}}, 1);
    }
}

#define SPELLINGS(...) ((const char *const[]){__VA_ARGS__, NULL})

TEST(forbidden_hosts_match_with_any_port_and_a_trailing_dot)
{
    static const char *const hosts[] = {"a.test", "*.test", "a.test:*", "a.test:9000"};

    for (size_t i = 0; i < COUNT(hosts); i++)
        check_spellings("hosts", "notHosts", hosts[i],
                        SPELLINGS("-host=a.test", "-host=a.test.", "-host=a.test..",
                                  "-host=a.test:1", "-host=a.test.:9000", "-host=a.test:09000",
                                  "+host=a.tests", "+host=a.test.b"));
    check_spellings("hosts", "notHosts", "a.test:443",
                    SPELLINGS("-host=a.test.:0443", "+host=a.test:80"));
}

TEST(forbidden_methods_match_in_any_case)
{
    check_spellings("methods", "notMethods", "DELETE",
                    SPELLINGS("-method=DELETE", "-method=delete", "-method=Delete", "+method=get"));
}

TEST(forbidden_paths_match_without_parameters_and_decoded)
{
    check_spellings("paths", "notPaths", "/admin",
                    SPELLINGS("-path=/admin;x", "-path=/;x/admin", "-path=/.;/admin",
                              "-path=/x/..;/admin", "-path=/x%2F..;/admin", "-path=/x/..%3B/admin",
                              "-path=/x/../admin", "-path=/x\\..\\admin", "-path=/%61dmin",
                              "-path=/%00/../admin", "+path=/x;/admin", "-path=/ADMIN"));
    check_spellings("paths", "notPaths", "/v1/a:delete", SPELLINGS("-path=/v1/a%3adelete"));
    check_spellings("paths", "notPaths", "/caf%C3%A9", SPELLINGS("-path=/caf%c3%a9"));
}

TEST(a_permitted_path_does_not_lead_elsewhere)
{
    static const struct row allow[] = {
        {"rules: [{to: [{operation: {paths: ['/open/*', '*.css', '/cars;red']}}]}]",
         {"+path=/open/a%2Fb", "+path=/open/a;id=1", "+path=/open/a%2F..%2Fb", "+path=/cars;red",
          "-path=/open/..%2Fadmin", "-path=/open/..%3B/admin", "-path=/open/..%5Cadmin",
          "-path=/admin;.css"}},
    };
    static const struct row deny[] = {
        {"rules: [{to: [{operation: {notPaths: ['*.css', '/my%20file']}}]}]",
         {"+path=/a.css", "+path=/my%20file", "-path=/admin;.css"}},
        {"rules: [{to: [{operation: {notHosts: ['a.test:9000']}}]}]",
         {"+host=a.test:9000", "-host=a.test"}},
    };

    ALLOW(allow);
    DENY(deny);
}

TEST(forbidden_header_values_match_in_any_field)
{
    static const struct row rows[] = {
        {"rules: [{when: [{key: 'request.headers[x]', values: [eve]}]}]",
         {"-x=eve x=ann", "-x=ann x=eve", "+x=ann x=bob"}},
        {"rules: [{when: [{key: 'request.headers[host]', values: [a.test]}]}]",
         {"-host=a.test", "-host=a.test.:80", "+host=b.test"}},
        {"rules: [{when: [{key: 'request.headers[:method]', values: [PUT]}]}]",
         {"-method=PUT", "-method=put", "+"}},
    };

    DENY(rows);
}

TEST(ip_blocks_name_the_balancer_and_remote_ip_blocks_its_client)
{
    static const struct row rows[] = {
        {"rules: [{from: [{source: {ipBlocks: [1.1.1.1]}}]}]",
         {"+balancer=1.1.1.1 ip=2.2.2.2", "-balancer=2.2.2.2 ip=1.1.1.1"}},
        {"rules: [{from: [{source: {remoteIpBlocks: [1.1.1.1]}}]}]",
         {"-balancer=1.1.1.1 ip=2.2.2.2", "+balancer=2.2.2.2 ip=1.1.1.1"}},
    };

    ALLOW(rows);
}

static void policy(struct world *w, const char *ns, const char *name, const char *head,
                   const char *spec)
{
    world_apply(w, arena_printf(&w->arena,
                                "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"
                                "metadata: {name: %s, namespace: %s%s}\nspec: %s\n",
                                name, ns, head, spec)
                       .p);
}

/* What refuses; "": it passes. */
static const char *refusal(struct world *w, const char *text)
{
    const struct listener *l = snapshot_inbound(w->s, 9000);
    struct asked a;
    struct str policy;

    asked_init(&a, text);
    /* a.info.policy says it, too */
    (void)authorize(l->policies, l->policy_count, &a.info, NULL, NULL);
    policy = arena_str(&w->arena, a.info.policy);
    arena_done(&a.arena);
    return policy.n ? policy.p : "";
}

TEST(deny_takes_precedence_over_allow)
{
    struct world w;

    world_init(&w);
    world_local(&w, "default", "web", 9000, "http", "app=web");
    policy(&w, "default", "old", "", "{rules: [{to: [{operation: {paths: ['/adm*']}}]}]}");
    policy(&w, "istio-system", "mesh", "",
           "{action: DENY, rules: [{to: [{operation: {paths: [/x, /admin]}}]}]}");
    policy(&w, "default", "others", "",
           "{selector: {matchLabels: {app: db}}, action: DENY, rules: [{}]}");
    policy(&w, "shop", "all", "", "{action: DENY, rules: [{}]}");
    policy(&w, "default", "trial", ", annotations: {istio.io/dry-run: 'true'}",
           "{action: DENY, rules: [{}]}");
    policy(&w, "default", "mark", "", "{action: AUDIT, rules: [{}]}");
    world_compile(&w);
    CHECK_TEXT(refusal(&w, "path=/adm2"), "");
    CHECK_TEXT(refusal(&w, "path=/admin"),
               "rbac_access_denied_matched_policy[ns[istio-system]-policy[mesh]-rule[0]]");
    CHECK_TEXT(refusal(&w, "path=/"), "rbac_access_denied_matched_policy[none]");
    world_done(&w);
}

TEST(an_annotation_makes_the_paths_of_one_policy_match_without_case)
{
    struct world w;

    world_init(&w);
    world_local(&w, "default", "web", 9000, "http", "app=web");
    policy(&w, "default", "a", "",
           "{action: ALLOW, rules: [{to: [{operation: {paths: [/abc*]}}]}]}");
    policy(
        &w, "default", "b", ", annotations: {weft/ignore-path-case: 'true'}",
        "{action: ALLOW, rules: [{to: [{operation: {paths: [/Adm*, '/x/{*}/y', '/z/{**}/e']}}]}]}");
    world_compile(&w);
    CHECK(*refusal(&w, "path=/ABC") && !*refusal(&w, "path=/abc"));
    CHECK_TEXT(refusal(&w, "path=/aDMIN"), "");
    CHECK(!*refusal(&w, "path=/X/1/Y") && !*refusal(&w, "path=/Z/1/2/E"));
    world_done(&w);
}

/* PERMISSIVE relays TLS that is not the mesh's, even at a port that is declared as HTTP. */
TEST(an_http_port_has_rules_for_connections_too)
{
    struct world w;

    world_init(&w);
    world_local(&w, "default", "web", 9000, "http", "app=web");
    policy(&w, "default", "a", "", "{rules: [{from: [{source: {namespaces: [shop]}}]}]}");
    world_compile(&w);
    CHECK_TEXT(refusal(&w, "tcp"), "rbac_access_denied_matched_policy[none]");
    world_done(&w);
}

TEST(a_path_that_refuses_ignores_case_and_one_that_admits_does_not)
{
    static const char *const paths[] = {"/admin/x", "'/admin/*'", "'*n/x'", "'/admin/{*}'"};
    static const struct {
        const char *action, *field;
    } rows[] = {
        {"DENY", "paths"},
        {"DENY", "notPaths"},
        {"ALLOW", "paths"},
        {"ALLOW", "notPaths"},
    };

    for (size_t i = 0; i < COUNT(rows) * COUNT(paths); i++) {
        const bool is_deny = rows[i % COUNT(rows)].action[0] == 'D';
        const bool is_negated = rows[i % COUNT(rows)].field[0] == 'n';
        struct world w;

        world_init(&w);
        world_local(&w, "default", "web", 9000, "http", "app=web");
        policy(&w, "default", "a", "",
               arena_printf(&w.arena, "{action: %s, rules: [{to: [{operation: {%s: [%s]}}]}]}",
                            rows[i % COUNT(rows)].action, rows[i % COUNT(rows)].field,
                            paths[i / COUNT(rows)])
                   .p);
        world_compile(&w);
        CHECK(*refusal(&w, "path=/Admin/X"));
        CHECK_INT(*refusal(&w, "path=/admin/x") == 0, is_deny == is_negated);
        CHECK_INT(*refusal(&w, "path=/other") == 0, is_deny != is_negated);
        world_done(&w);
    }
}

TEST(trust_domain_aliases_match)
{
    struct world w;

    world_init(&w);
    w.c.trust_domain = STR("new.test");
    world_local(&w, "default", "web", 9000, "http", "app=web");
    policy(&w, "default", "a", "",
           "{rules: [{from: [{source: {principals: [cluster.local/ns/a/sa/b]}}]}]}");
    world_compile(&w);
    CHECK_TEXT(refusal(&w, "peer=a/b"), "");
    CHECK(snapshot_inbound(w.s, 9000)
              ->policies[0]
              .rules[0]
              .groups[0]
              .clauses[0]
              .conditions[0]
              .one_of_count == 2);
    world_done(&w);
}

TEST(a_trusted_cluster_local_is_not_the_mesh)
{
    for (int is_trusted = 0; is_trusted <= 1; is_trusted++) {
        struct world w;

        world_init(&w);
        w.c.trust_domain = STR("new.test");
        world_local(&w, "default", "web", 9000, "http", "app=web");
        if (is_trusted)
            world_apply(&w, "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\n"
                            "metadata: {name: default, namespace: istio-system}\n"
                            "spec: {caCertificates: [{trustDomains: [cluster.local], pem: "
                            "\"-----BEGIN CERTIFICATE-----\\nA\\n-----END CERTIFICATE-----\"}]}\n");
        policy(&w, "default", "a", "",
               "{rules: [{from: [{source: {principals: [cluster.local/ns/a/sa/b]}}]}]}");
        world_compile(&w);
        CHECK_INT(snapshot_inbound(w.s, 9000)
                      ->policies[0]
                      .rules[0]
                      .groups[0]
                      .clauses[0]
                      .conditions[0]
                      .one_of_count,
                  is_trusted ? 1 : 2);
        world_done(&w);
    }
}

/* '#' becomes a number of three digits. */
static const char *numbered(struct world *w, const char *form, unsigned number)
{
    buf_clear(&w->text);
    for (; *form; form++) {
        if (*form == '#')
            buf_printf(&w->text, "%03u", number);
        else
            buf_addc(&w->text, *form);
    }
    return arena_str(&w->arena, buf_str(&w->text)).p;
}

#define MANY 150u

/* Rules that differ in one thing each, as a large mesh has them. */
static void add_many(struct world *w)
{
    static const char *const forms[] = {
        "to: [{operation: {paths: [/p#, '/q#*', '/r#/{*}/x']}}]",
        "from: [{source: {principals: ['cluster.local/ns/n#/sa/a']}}]",
        "from: [{source: {ipBlocks: [10.1.#.0/25, '2001:db8:#::/48']}}]",
        "to: [{operation: {hosts: ['*.H#.test']}}]",
        "when: [{key: 'request.headers[x-n]', values: [v#]}]",
        "from: [{source: {namespaces: ['m#*x']}}], to: [{operation: {methods: [PUT]}}]",
        "from: [{source: {serviceAccounts: [s#]}}, {source: {principals: ['*/sa/t#']}}]",
    };

    for (size_t i = 0; i < COUNT(forms); i++) {
        struct buf b;

        buf_init(&b, 1 << 18);
        buf_adds(&b, "{rules: [");
        for (unsigned k = 100; k < 100 + MANY; k++)
            buf_printf(&b, "{%s},", numbered(w, forms[i], k));
        buf_adds(&b, "]}");
        policy(w, "default", arena_printf(&w->arena, "p%zu", i).p, "",
               arena_str(&w->arena, buf_str(&b)).p);
        buf_done(&b);
    }
}

/* The same rules, and all of them are tried. */
static void *copy_items(struct world *w, const void *items, size_t count, size_t size)
{
    return count > 0 ? arena_copy(&w->arena, items, count * size) : NULL;
}

static void drop_list_indexes(struct world *w, struct authorization_rule *r)
{
    r->groups = copy_items(w, r->groups, r->group_count, sizeof(*r->groups));
    for (size_t i = 0; i < r->group_count; i++) {
        struct clause_group *g = &r->groups[i];

        g->clauses = copy_items(w, g->clauses, g->count, sizeof(*g->clauses));
        for (struct clause *c = g->clauses; c < g->clauses + g->count; c++) {
            c->conditions = copy_items(w, c->conditions, c->count, sizeof(*c->conditions));
            for (size_t k = 0; k < c->count; k++)
                c->conditions[k].one_of_index = c->conditions[k].none_of_index = NULL;
        }
    }
}

static struct policy_set without_index(struct world *w, const struct policy_set *set)
{
    struct policy_set all = *set;

    all.index = (struct policy_index){.others = ARENA_ARRAY(&w->arena, set->rule_count, uint32_t),
                                      .other_count = set->rule_count};
    all.rules = copy_items(w, set->rules, set->rule_count, sizeof(*set->rules));
    for (size_t i = 0; i < set->rule_count; i++) {
        all.index.others[i] = (uint32_t)i;
        drop_list_indexes(w, &all.rules[i]);
    }
    return all;
}

/* The position of the rule that applies, or the number of rules. */
static size_t find_position(const struct policy_set *set, const struct asked *a)
{
    const struct authorization_rule *r = authorize_find(set, &a->info);

    return r ? (size_t)(r - set->rules) : set->rule_count;
}

TEST(the_index_finds_what_all_rules_would)
{
    static const char *const asked[] = {
        "path=/p#",
        "path=/p#/",
        "path=/q#/x",
        "path=/r#/1/x",
        "path=/r#/1/y",
        "peer=n#/a",
        "peer=n#/b",
        "ip=10.1.#.7",
        "ip=10.1.#.200",
        "ip=2001:db8:#::1",
        "host=a.h#.TEST",
        "host=h#.test",
        "x-n=v#",
        "x-n=v# x-n=v2",
        "peer=m#yx/a method=PUT",
        "peer=m#yx/a",
        "peer=default/s#",
        "peer=o/t#",
        "peer=m#yx/a method=PUT path=/p999",
    };
    /* the last two are in no rule */
    static const unsigned numbers[] = {100, 101, 177, 249, 250, 251};
    struct policy_set all;
    const struct policy_set *set;
    struct world w;

    world_init(&w);
    world_local(&w, "default", "web", 9000, "http", "app=web");
    add_many(&w);
    world_compile(&w);
    set = snapshot_inbound(w.s, 9000)->policies;
    CHECK_INT(set->rule_count, 7 * MANY);
    CHECK_INT(set->index.other_count, MANY); /* those with another attribute in each alternative */
    all = without_index(&w, set);
    for (size_t i = 0; i < COUNT(asked); i++) {
        for (size_t k = 0; k < COUNT(numbers); k++) {
            const char *text = numbered(&w, asked[i], numbers[k]);
            struct asked a;

            asked_init(&a, text);
            if (find_position(set, &a) != find_position(&all, &a))
                fail_msg("%s: the index has another answer than all rules", text);
            arena_done(&a.arena);
        }
    }
    world_done(&w);
}

static size_t draw(uint64_t *seed, size_t below)
{
    *seed = *seed * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(*seed >> 33) % below;
}

/* A field of a rule, its values, and the words of requests that come close to them. `unasked` is a
 * value that no request has, to make a list long. */
static const struct drawn_field {
    const char *start, *names[2], *unasked, *values[10], *asked[10];
} drawn_fields[] = {
    {"operation: {",
     {"paths", "notPaths"},
     "/a/z",
     {"/a/b", "/A/b", "/a/*", "*/b", "/a/{*}", "/{*}/b", "/{*}/{*}/c", "/a/{**}", "/{**}/c",
      "/{*}/{**}/b/c"},
     {"path=/a/b", "path=/A/B", "path=/a/", "path=/a/b/c", "path=/b/b", "path=/a//b/c",
      "path=/a;x/b", "path=/%61/b", "path=/b/a/b/c", "path=/c"}},
    {"operation: {notPaths: [/b/b], ",
     {"methods", "notMethods"},
     "HEAD",
     {"GET", "P*"},
     {"method=GET", "method=put"}},
    {"operation: {", {"ports", "notPorts"}, "9002", {"9000", "9001"}, {"method=PUT"}},
    {"operation: {paths: ['/a*'], ",
     {"hosts", "notHosts"},
     "z.a",
     {"a.test", "*.test", "a.*", "*.A.test", "*"},
     {"host=a.test", "host=b.a.TEST", "host=a.test:80", "host=b"}},
    {"operation: {", {"hosts", "notHosts"}, "z.a", {"a.test", "*.test", "a.*"}, {"host=a.test."}},
    {"source: {",
     {"ipBlocks", "notIpBlocks"},
     "10.1.0.2/31",
     {"10.0.0.0/8", "10.1.0.0/17", "10.1.0.1", "0.0.0.0/0", "a01::/16", "::/0"},
     {"ip=10.1.0.1", "ip=10.1.128.1", "ip=11.0.0.1", "ip=a01::1", "ip=b::1"}},
    {"source: {",
     {"namespaces", "notNamespaces"},
     "az",
     {"ab", "a*", "*b", "a*b", "*a*", "ab*b"},
     {"peer=ab/x", "peer=abb/x", "peer=b/x", "peer=ca/x", "peer=c/x"}},
};

/* A value of an array that ends with NULL unless it is full. */
static const char *draw_text(uint64_t *seed, const char *const *texts)
{
    const char *text = NULL;

    while (!text)
        text = texts[draw(seed, COUNT(drawn_fields[0].values))];
    return text;
}

static void draw_group(uint64_t *seed, struct buf *b, bool is_source)
{
    buf_adds(b, is_source ? "from: [" : "to: [");
    for (size_t clauses = 1 + draw(seed, 2); clauses > 0;) {
        const struct drawn_field *f =
            &drawn_fields[draw(seed, 2) ? 0 : draw(seed, COUNT(drawn_fields))];

        if ((f->start[0] == 's') != is_source)
            continue;
        buf_printf(b, "{%s%s: [", f->start, f->names[draw(seed, 4) == 0]);
        for (size_t values = 9 * draw(seed, 2); values > 0; values--)
            buf_printf(b, "'%s',", f->unasked);
        for (size_t values = 1 + draw(seed, 2); values > 0; values--)
            buf_printf(b, "'%s',", draw_text(seed, f->values));
        buf_adds(b, "]}},");
        clauses--;
    }
    buf_adds(b, "],");
}

static void draw_policy(uint64_t *seed, struct world *w, const char *action)
{
    struct buf b;

    buf_init(&b, 1 << 16);
    buf_printf(&b, "{action: %s, rules: [", action);
    for (size_t rules = 1 + draw(seed, 12); rules > 0; rules--) {
        const size_t groups = draw(seed, 8);

        buf_adds(&b, "{");
        if (groups > 0)
            draw_group(seed, &b, false);
        if (groups < 4)
            draw_group(seed, &b, true);
        buf_adds(&b, "},");
    }
    buf_adds(&b, "]}");
    policy(w, "default", "drawn", "", arena_str(&w->arena, buf_str(&b)).p);
    buf_done(&b);
}

TEST(the_index_finds_the_rule_that_trying_all_in_order_finds)
{
    size_t later = 0, none = 0;

    for (uint64_t round = 0; round < 200; round++) {
        const struct policy_set *set;
        struct policy_set all;
        uint64_t seed = round;
        struct world w;

        world_init(&w);
        world_local(&w, "default", "web", 9000, "http", "app=web");
        draw_policy(&seed, &w, round % 2 ? "ALLOW" : "DENY");
        world_compile(&w);
        set = snapshot_inbound(w.s, 9000)->policies;
        CHECK(!set->is_tcp);
        all = without_index(&w, set);
        for (size_t i = 0; i < 100; i++) {
            struct str text = STR("");
            struct asked a;
            size_t want;

            for (size_t k = 0; k < COUNT(drawn_fields); k++) {
                if (k == 0 || draw(&seed, 2))
                    text = arena_printf(&w.arena, "%s %s", text.p,
                                        draw_text(&seed, drawn_fields[k].asked));
            }
            asked_init(&a, text.p);
            want = find_position(&all, &a);
            if (find_position(set, &a) != want)
                fail_msg("seed %d: the index finds another rule for%s", (int)round, text.p);
            later += want > 0 && want < set->rule_count;
            none += want == set->rule_count;
            arena_done(&a.arena);
        }
        world_done(&w);
    }
    CHECK(later > 1000 && none > 1000);
}
