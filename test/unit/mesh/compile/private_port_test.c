/* The rules of a port follow its service: on loopback, and at a former port. */
#include "test/unit/fixtures/compile_docs.h"

#include "proxy/auth/authorize.h"

#define DOCUMENT(kind, spec)                                                                       \
    "apiVersion: security.istio.io/v1\nkind: " kind "\n"                                           \
    "metadata: {name: p, namespace: default}\nspec: " spec "\n"
#define FOR_X              "selector: {matchLabels: {app: x}}, "
#define MODE(target, mode) DOCUMENT("PeerAuthentication", "{" target "mtls: {mode: " mode "}}")
#define POLICY(action, operation)                                                                  \
    DOCUMENT("AuthorizationPolicy",                                                                \
             "{" FOR_X "action: " action ", rules: [{to: [{operation: {" operation "}}]}]}")

TEST(a_program_on_loopback_takes_plaintext_only_if_its_own_policy_says_so)
{
    static const struct {
        const char *document;
        bool is_public, has_listen;
        enum mtls_mode mode;
    } rows[] = {
        {NULL, .mode = MTLS_STRICT},
        {MODE("", "PERMISSIVE"), .mode = MTLS_STRICT},
        {MODE("", "DISABLE"), .mode = MTLS_STRICT},
        {MODE(FOR_X, "UNSET"), .mode = MTLS_STRICT},
        {MODE(FOR_X, "PERMISSIVE"), .mode = MTLS_PERMISSIVE},
        {NULL, .is_public = true, .mode = MTLS_PERMISSIVE},
        {NULL, .has_listen = true, .mode = MTLS_PERMISSIVE},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct listener *l;
        struct local_service *s;
        struct world w;

        start(&w);
        s = world_local(&w, "default", "x", 9000, "http", "app=x");
        if (rows[i].is_public)
            CHECK(addr_parse(STR("10.0.0.1:9000"), &s->app));
        if (rows[i].has_listen)
            CHECK(addr_parse(STR("10.0.0.1:9000"), &s->listen));
        if (rows[i].document)
            world_apply(&w, rows[i].document);
        world_compile(&w);
        l = rows[i].has_listen ? snapshot_bound(w.s, &s->listen) : snapshot_inbound(w.s, 9000);
        if (!l || l->mtls != rows[i].mode)
            fail_msg("row %zu", i);
        world_done(&w);
    }
}

static bool admits_connection(const struct listener *l)
{
    const struct connection_info client = {.original = {.family = 4, .port = l->at.port}};
    struct arena a;
    struct stream_info info = {.client = &client, .listener = l, .arena = &a};
    bool admits;

    arena_init(&a);
    admits = authorize(l->policies, l->policy_count, &info, NULL, NULL);
    for (size_t i = 0; i < l->authorizer_count; i++) {
        for (size_t k = 0; k < l->authorizers[i].rule_count; k++)
            admits &= !authorize_find(&l->authorizers[i].rules[k], &info);
    }
    arena_done(&a);
    return admits;
}

TEST(a_former_port_refuses_whom_the_new_one_refuses)
{
    static const struct {
        const char *document;
        bool is_admitted;
    } rows[] = {
        {POLICY("DENY", "ports: ['8001']"), false},
        {POLICY("DENY", "ports: ['8000']"), false},
        {POLICY("DENY", "notPorts: ['8000']"), false},
        {POLICY("DENY", "ports: ['9000']"), true},
        {POLICY("CUSTOM, provider: {name: login}", "ports: ['8001']"), false},
        {POLICY("CUSTOM, provider: {name: login}", "ports: ['9000']"), true},
        {POLICY("ALLOW", "ports: ['8000']"), false},
        {POLICY("ALLOW", "ports: ['8000', '8001']"), true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct local_service next, *former;
        struct world w;

        start(&w);
        next = *world_local(&w, "default", "x", 8001, "tcp", "app=x");
        former = world_local(&w, "default", "x", 8000, "tcp", "app=x");
        next.former_port = former->port;
        former->successor = &next;
        world_apply(&w, rows[i].document);
        world_compile(&w);
        if (admits_connection(snapshot_inbound(w.s, 8000)) != rows[i].is_admitted)
            fail_msg("row %zu", i);
        world_done(&w);
    }
}
