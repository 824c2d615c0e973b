/* Which changes are refused because they leave the backend of a restricted site open. */
#include "mesh/analysis/validate_set.h"

#include "mesh/document/copy.h"
#include "test/unit/fixtures/doc_world.h"

#define DOCUMENT(api, kind, meta, spec)                                                            \
    "---\napiVersion: " api "\nkind: " kind "\nmetadata: {" meta "}\nspec: " spec "\n"
#define GATEWAY                                                                                    \
    DOCUMENT("networking.istio.io/v1", "Gateway", "name: a, labels: {weft/site: a.test}",          \
             "{selector: {app: edge}, servers: [{port: {number: 80, name: a, protocol: HTTP}, "    \
             "hosts: [a.test]}]}")
#define ROUTES(rules)                                                                              \
    DOCUMENT("networking.istio.io/v1", "VirtualService", "name: a",                                \
             "{hosts: [a.test], gateways: [a], http: [" rules "]}")
#define TO(host)   "{route: [{destination: {host: " host "}}]}"
#define PATH(host) "{match: [{uri: {prefix: /x}}], route: [{destination: {host: " host "}}]}, "
#define ALLOW                                                                                      \
    DOCUMENT("security.istio.io/v1", "AuthorizationPolicy", "name: a-allow",                       \
             "{selector: {matchLabels: {app: edge}}, action: DENY, rules: [{from: [{source: "      \
             "{notRemoteIpBlocks: [192.0.2.1]}}]}]}")
#define PEERS(meta, spec) DOCUMENT("security.istio.io/v1", "PeerAuthentication", meta, spec)
#define OF(app, more)     PEERS("name: " app, "{selector: {matchLabels: {app: " app "}}, " more "}")
#define STRICT            "mtls: {mode: STRICT}"
#define PERMISSIVE        "mtls: {mode: PERMISSIVE}"
#define EXEMPT(port)      STRICT ", portLevelMtls: {" port ": {mode: PERMISSIVE}}"
#define MESH(mode)        PEERS("name: default, namespace: istio-system", "{" mode "}")
#define SERVICE(app)                                                                               \
    DOCUMENT("v1", "Service", "name: front",                                                       \
             "{selector: {app: " app "}, ports: [{name: http, port: 80, targetPort: 8080}]}")
#define MACHINE(name, app)                                                                         \
    DOCUMENT("networking.istio.io/v1", "WorkloadEntry", "name: " name,                             \
             "{address: 192.0.2.9, labels: {app: " app "}}")
#define ENDPOINT                                                                                   \
    DOCUMENT("networking.istio.io/v1", "ServiceEntry", "name: more",                               \
             "{hosts: [web.default.svc.cluster.local], location: MESH_INTERNAL, resolution: "      \
             "STATIC, ports: [{number: 80, name: http, protocol: HTTP}], endpoints: [{address: "   \
             "192.0.2.9}]}")
#define OTHER(gateway, host, rules)                                                                \
    DOCUMENT("networking.istio.io/v1", "VirtualService", "name: b",                                \
             "{hosts: ['" host "'], gateways: [" gateway "], http: [" rules "]}")
#define CHALLENGES(host)                                                                           \
    "{match: [{uri: {prefix: /.well-known/acme-challenge/}}], route: [{destination: {host: " host  \
    "}}]}"
#define PORT_81(more)                                                                              \
    DOCUMENT("networking.istio.io/v1", "Gateway", "name: b",                                       \
             "{selector: {app: edge}, servers: [{port: {number: 81, name: b, protocol: HTTP}, "    \
             "hosts: [a.test]" more "}]}")
#define ALLOW_AT_80                                                                                \
    DOCUMENT("security.istio.io/v1", "AuthorizationPolicy", "name: a-allow",                       \
             "{selector: {matchLabels: {app: edge}}, action: DENY, rules: [{from: [{source: "      \
             "{notRemoteIpBlocks: [192.0.2.1]}}], to: [{operation: {hosts: [a.test], ports: "      \
             "['80']}}]}]}")
#define PUBLIC GATEWAY ROUTES(TO("web")) OF("web", STRICT)
#define SITE(rules)                                                                                \
    GATEWAY ROUTES(rules)                                                                          \
    ALLOW

static const char *const names[] = {"edge", "web", "api", "local"};

static size_t list_ports(void *arg, struct str fqdn, struct arena *a, struct service_port **out)
{
    (void)arg, (void)fqdn;
    *out = ARENA_NEW(a, struct service_port);
    **out = (struct service_port){.number = 80, .target_port = 8080};
    return 1;
}

static size_t list_workloads(void *arg, struct arena *a, struct known_workload **out)
{
    *out = ARENA_ARRAY(a, COUNT(names), struct known_workload);
    for (size_t i = 0; i < COUNT(names); i++) {
        struct label *app = ARENA_NEW(a, struct label);
        struct known_workload *k = &(*out)[i];

        *app = (struct label){STR("app"), str_from(names[i])};
        *k = (struct known_workload){.role = i ? ROLE_OF_SERVICE : ROLE_OF_GATEWAY,
                                     .ns = STR("default"),
                                     .name = app->value,
                                     .labels = {app, 1},
                                     .host = STR("one"),
                                     .is_on_loopback = str_eq(app->value, STR("local"))};
        k->port_count = i ? list_ports(arg, STR_NONE, a, &k->ports) : 0;
    }
    return COUNT(names);
}

static bool knows_host(void *arg, struct str fqdn, struct str ns)
{
    struct str name;

    (void)arg, (void)ns;
    return str_cut(&fqdn, '.', &name) && str_has_word(STR("web api local"), name);
}

/* The last `deletions` documents of `sent` are deleted. */
static bool is_refused(const char *stored, const char *sent, size_t deletions)
{
    const struct validate_scope scope = {
        .workloads = list_workloads, .knows_host = knows_host, .service_ports = list_ports};
    struct validate_index *index = validate_index_new(STR("cluster.local"));
    bool is = false;
    struct docs old, d;

    docs_parse(&old, str_from(stored), SYNTAX_YAML);
    docs_parse(&d, str_from(sent), SYNTAX_YAML);
    CHECK(old.result == 0 && d.result == 0);
    for (size_t i = 0; i < old.objects.count; i++)
        validate_index_set(index, object_copy(old.objects.items[i], &old.arena), true);
    validate_change(index, &d.objects, deletions, &scope, &d.findings);
    for (const struct finding *x = d.findings.first; x; x = x->next)
        is |= x->severity == SEVERITY_ERROR && strstr(x->detail.p, " the restrictions of");
    CHECK(is || d.findings.errors == 0);
    validate_index_free(index);
    docs_done(&old);
    docs_done(&d);
    return is;
}

TEST(no_change_leaves_a_backend_open)
{
    static const struct {
        const char *stored, *sent;
        bool is_refused;
    } rows[] = {
        /* a new site */
        {MESH(PERMISSIVE), GATEWAY ROUTES(TO("web")), false},
        {MESH(PERMISSIVE), SITE(TO("web")), true},
        {MESH(PERMISSIVE), SITE(TO("web")) OF("web", STRICT), false},
        {MESH(STRICT), SITE(TO("web")), false},
        {MESH(STRICT) OF("web", PERMISSIVE), SITE(TO("web")), true},
        {OF("web", EXEMPT("8080")), SITE(TO("web")), true},
        {OF("web", EXEMPT("9100")), SITE(TO("web")), false},
        {OF("web", STRICT), SITE(PATH("api") TO("web")), true},
        {MESH(PERMISSIVE), SITE(TO("local")), false},
        {OF("local", PERMISSIVE), SITE(TO("local")), true},
        /* a backend without a workload, and one that a Service selects */
        {MESH(PERMISSIVE), SITE(TO("later")), true},
        {OF("later", STRICT), SITE(TO("later")), false},
        {SERVICE("web"), SITE(TO("front")), true},
        {SERVICE("web") OF("web", STRICT), SITE(TO("front")), false},
        {SERVICE("later"), SITE(TO("front")), true},
        /* later changes */
        {GATEWAY ROUTES(TO("web")), ALLOW, true},
        {SITE(TO("web")) OF("web", STRICT), ROUTES(TO("api")), true},
        {SITE(TO("web")) OF("web", STRICT), OF("web", PERMISSIVE), true},
        {SITE(TO("web")) OF("web", STRICT), OF("web", EXEMPT("8080")), true},
        {SITE(TO("web")) OF("web", STRICT), OF("api", PERMISSIVE), false},
        {SITE(TO("web")) MESH(STRICT), MESH(PERMISSIVE), true},
        {SITE(TO("web")) MESH(STRICT), SITE(TO("web")) MESH(PERMISSIVE), true},
        /* further workloads */
        {SITE(TO("front")) SERVICE("web") OF("web", STRICT), SERVICE("api"), true},
        {SITE(TO("front")) SERVICE("web") MESH(STRICT), SERVICE("api"), false},
        {SITE(TO("front")) SERVICE("web") MESH(STRICT), MACHINE("x", "web"), true},
        {SITE(TO("front")) SERVICE("web") MESH(STRICT), MACHINE("x", "api"), false},
        {SITE(TO("front")) SERVICE("web") MESH(STRICT) MACHINE("x", "api"), SERVICE("api"), true},
        {SITE(TO("front")) SERVICE("web") MESH(STRICT) MACHINE("x", "web"), MACHINE("y", "web"),
         false},
        {SITE(TO("web")) MESH(STRICT), ENDPOINT, true},
        {PUBLIC, ENDPOINT, false},
        /* further routes and ports, in either order */
        {PUBLIC ALLOW, OTHER("a", "a.test", PATH("api")), true},
        {PUBLIC OTHER("a", "a.test", PATH("api")), ALLOW, true},
        {PUBLIC ALLOW, OTHER("a", "a.test", CHALLENGES("api")), false},
        {PUBLIC ALLOW_AT_80, PORT_81("") OTHER("b", "a.test", TO("web")), true},
        {PUBLIC ALLOW_AT_80, PORT_81("") OTHER("b", "*", TO("web")), true},
        {PUBLIC PORT_81("") OTHER("b", "*", TO("web")), ALLOW_AT_80, true},
        {PUBLIC ALLOW_AT_80, PORT_81("") OTHER("b", "a.test", CHALLENGES("api")), false},
        {PUBLIC ALLOW_AT_80, PORT_81(", tls: {httpsRedirect: true}") OTHER("b", "*", TO("web")),
         false},
        /* a site that was stored open */
        {SITE(TO("web")), SITE(TO("web")), false},
        {SITE(TO("web")), OF("api", STRICT), false},
        {SITE(TO("web")), ROUTES(PATH("web") TO("web")), true},
        {SITE(TO("web")), OF("web", STRICT), false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (is_refused(rows[i].stored, rows[i].sent, 0) != rows[i].is_refused)
            fail_msg("row %zu", i);
    }
}

TEST(a_deletion_is_judged_alike_if_the_site_is_sent_with_it)
{
    CHECK(is_refused(SITE(TO("web")) OF("web", STRICT), OF("web", STRICT), 1));
    CHECK(is_refused(SITE(TO("web")) OF("web", STRICT), SITE(TO("web")) OF("web", STRICT), 1));
    CHECK(!is_refused(SITE(TO("web")) OF("api", STRICT), SITE(TO("web")) OF("api", STRICT), 1));
}
