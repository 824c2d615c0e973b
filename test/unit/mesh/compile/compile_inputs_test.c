/* Listeners, routes and clusters are compiled again whenever one of their inputs has changed, and
 * only then (mesh/compile/reuse.h). */
#include "test/unit/fixtures/compile_world.h"

#include "mesh/base/hash.h"
#include "mesh/base/random.h"
#include "mesh/snapshot/token_rule.h"

#define NETWORKING "apiVersion: networking.istio.io/v1\nkind: "

#define SECURITY "apiVersion: security.istio.io/v1\nkind: "

/* Each is one thing that the parts depend on, with a value from 0 to 2. */
enum input {
    DOMAIN_NAME,
    HOST_ID,
    LOCALITY,
    NETWORK,
    CALLER_NS,
    CALLER_LABEL,
    MESH,
    VIP,
    SHORT_NAME,
    SANS,
    PORT_NAME,
    PROTOCOL,
    TARGET_PORT,
    RESOLUTION,
    CALLED,
    WORKLOAD,
    DNS_ANSWER,
    TARGET,
    TARGET_PORTS,
    TARGET_CALLED,
    MIRROR_CALLED,
    MIRRORS_CALLED,
    PLAIN_NS,
    RULE,
    ROOT_RULE,
    DELEGATE,
    POLICY,
    SUBSETS,
    CREDENTIAL,
    PROXY_HEADER,
    GATEWAY_NAME,
    GATEWAY_LABEL,
    TO_HTTPS,
    RIVAL,
    SIDECAR,
    TCP_RULE,
    OWN_PORT,
    OWN_ADDRESS,
    OWN_POOL,
    OWN_TLS,
    ACCESS,
    USERS,
    ISSUER,
    KEYS,
    LIMIT,
    CALLERS,
    CERTIFICATE,
    SERVER,
    OTHER_SERVER,
    GATEWAY_ACCESS,
    GATEWAY_LIMIT,
    INPUTS
};

struct mesh {
    struct world w;
    const unsigned *is; /* by enum input */
    bool has_fixed_digests;
    struct map names, issuers;
    struct issuer_keys keys;
    struct name_addresses answer;
};

#define TEXT(m, ...) arena_printf(&(m)->w.arena, __VA_ARGS__)

static uint64_t digest_of(const struct mesh *m, struct str text)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(text, hash);
    return m->has_fixed_digests ? 1 : hash_short(hash);
}

static void apply(struct mesh *m, struct str yaml)
{
    size_t at = m->w.c.object_count;

    world_apply(&m->w, yaml.p);
    m->w.c.objects[at]->digest = digest_of(m, yaml);
}

static struct service *add_service(struct mesh *m, const char *ns, const char *name, unsigned vip,
                                   const char *ports, bool is_called)
{
    struct service *s =
        world_service(&m->w, ns, name, vip ? TEXT(m, "240.240.0.%u", vip).p : "", ports);

    if (!is_called)
        (void)map_del(&m->w.c.subscribed, s->key); /* world_service has put it there */
    return s;
}

static struct workload *add_workload(struct mesh *m, const struct service *s, unsigned number)
{
    struct str ip = TEXT(m, "10.0.0.%u", number);
    struct workload *x = world_workload(&m->w, s, ip.p, "version=v1,tier=t1");

    x->locality = TEXT(m, "r%u/z", number % 2);
    x->network = TEXT(m, "n%u", number % 2);
    x->host_id = TEXT(m, "H%u", number % 2);
    x->digest = digest_of(m, ip);
    return x;
}

static void add_services(struct mesh *m)
{
    static const char *const protocols[] = {"HTTP", "HTTP2", "-"}, *const target_ports[] = {
                                                                       "a:HTTP:81", "a:HTTP:82",
                                                                       "a:HTTP:81,b:HTTP:82"};
    const unsigned *is = m->is;
    struct str ports = TEXT(m, "p%u:%s:80:%u,admin:HTTP:90", is[PORT_NAME], protocols[is[PROTOCOL]],
                            8080 + is[TARGET_PORT]);
    struct service *web = add_service(m, "default", "web", 1 + is[VIP], ports.p, is[CALLED] < 2),
                   *other;

    web->sans = TEXT(m, "spiffe://a/%u", is[SANS]);
    web->is_named = is[RESOLUTION] == 1;
    web->is_original_dst = is[RESOLUTION] == 2;
    (void)add_workload(m, web, 10);
    (void)add_workload(m, web, 11 + 2 * is[WORKLOAD]);
    if (is[TARGET] < 2)
        (void)add_service(m, "default", "target", 11, target_ports[is[TARGET_PORTS]],
                          is[TARGET_CALLED] < 2);
    (void)add_service(m, "default", "mirror", 12, "a:HTTP:80", is[MIRROR_CALLED] < 2);
    (void)add_service(m, "default", "mirrors", 13, "a:HTTP:80", is[MIRRORS_CALLED] < 2);
    other = add_service(m, is[PLAIN_NS] ? "shop" : "default", "plain.example.com", 14, "a:HTTP:80",
                        true);
    other->name = TEXT(m, "plain%u", is[SHORT_NAME]);
    (void)add_service(m, is[PLAIN_NS] ? "shop" : "default", "uncalled.example.com", 0, "a:HTTP:80",
                      false);
    (void)add_workload(m, add_service(m, "default", "secure", 15, "a:HTTP:80", true), 20);
    (void)add_workload(m, add_service(m, "default", "proxied", 16, "a:HTTP:80", true), 21);
    add_workload(m, add_service(m, "default", "named", 17, "a:HTTP:80", true), 22)->dns_name =
        STR("db.example.com");
    CHECK(addr_parse_ip(TEXT(m, "192.0.2.%u", 1 + is[DNS_ANSWER]), &m->answer.first));
    m->answer.addrs = &m->answer.first;
    m->answer.count = 1;
    map_put(&m->names, STR("db.example.com"), &m->answer);
}

static void add_routes(struct mesh *m)
{
    const unsigned *is = m->is;

    if (is[RULE] < 2)
        apply(m, TEXT(m,
                      NETWORKING "VirtualService\nmetadata: {name: web, namespace: default}\n"
                                 "spec:\n  hosts: [web, nowhere.example.com]\n  gateways: [mesh, "
                                 "g0, g1, g2, g3]\n  http:\n"
                                 "  - {match: [{uri: {prefix: /d}}], delegate: {name: part}}\n"
                                 "  - {match: [{sourceLabels: {tier: t1}, uri: {prefix: /l}}], "
                                 "route: [{destination: {host: target}}]}\n"
                                 "  - {match: [{sourceNamespace: shop, uri: {prefix: /n}}], route: "
                                 "[{destination: {host: target}}]}\n"
                                 "  - {match: [{gateways: [g1], uri: {prefix: /g}}], route: "
                                 "[{destination: {host: target}}]}\n"
                                 "  - {match: [{uri: {regex: '/r[0-9]'}}], route: [{destination: "
                                 "{host: target}}], fault: {abort: {httpStatus: 500}}}\n"
                                 "  - {match: [{uri: {prefix: /m}}], route: [{destination: {host: "
                                 "secure}}], mirror: {host: mirror}}\n"
                                 "  - {route: [{destination: {host: secure}}], mirrors: "
                                 "[{destination: {host: mirrors}}], timeout: %us}\n",
                      1 + is[RULE]));
    apply(
        m,
        TEXT(m,
             NETWORKING
             "VirtualService\nmetadata: {name: root, namespace: default}\n"
             "spec: {hosts: [secure], http: [{delegate: {name: part}, retries: {attempts: %u}}]}\n",
             is[ROOT_RULE]));
    apply(m, STR(NETWORKING "VirtualService\nmetadata: {name: waits, namespace: default}\n"
                            "spec: {hosts: [proxied], http: [{route: [{destination: {host: "
                            "uncalled.example.com}}]}]}\n"));
    if (is[DELEGATE] < 2)
        apply(m, TEXT(m,
                      NETWORKING
                      "VirtualService\nmetadata: {name: part, namespace: default}\n"
                      "spec: {http: [{route: [{destination: {host: secure}}], timeout: %us}]}\n",
                      1 + is[DELEGATE]));
    apply(
        m,
        TEXT(m,
             NETWORKING
             "Gateway\nmetadata: {name: g%u, namespace: default}\nspec:\n  selector: {app: edge}\n"
             "  servers: [{port: {number: 8000, name: http, protocol: HTTP}, hosts: ['*'], tls: "
             "{httpsRedirect: %s}}]\n",
             is[GATEWAY_NAME], is[TO_HTTPS] == 2 ? "true" : "false"));
}

static void add_policies(struct mesh *m)
{
    const unsigned *is = m->is;

    if (is[MESH] > 0)
        apply(m, TEXT(m,
                      "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: "
                      "default, namespace: istio-system}\n"
                      "spec: {connectTimeout: %us, defaultHttpRetryPolicy: {attempts: %u}}\n",
                      is[MESH], 4 + is[MESH]));
    if (is[POLICY] < 2)
        apply(m, TEXT(m,
                      NETWORKING "DestinationRule\nmetadata: {name: a, namespace: "
                                 "default}\nspec:\n  host: web\n  trafficPolicy:\n"
                                 "    outlierDetection: {consecutive5xxErrors: %u}\n"
                                 "    loadBalancer: {localityLbSetting: {failoverPriority: [tier, "
                                 "topology.istio.io/network]}}\n",
                      1 + is[POLICY]));
    apply(m, TEXT(m,
                  NETWORKING "DestinationRule\nmetadata: {name: b, namespace: default}\n"
                             "spec: {host: web, subsets: [{name: one, labels: {version: v%u}}]}\n",
                  is[SUBSETS]));
    apply(m,
          STR(NETWORKING
              "DestinationRule\nmetadata: {name: secure, namespace: default}\n"
              "spec: {host: secure, trafficPolicy: {tls: {mode: SIMPLE, credentialName: ca}}}\n"));
    if (is[CREDENTIAL] > 0)
        apply(
            m,
            TEXT(m,
                 "apiVersion: weft/v1\nkind: Credential\nmetadata: {name: ca, namespace: default}\n"
                 "spec: {caCertificates: \"-----BEGIN CERTIFICATE-----\\nA%u\\n-----END "
                 "CERTIFICATE-----\"}\n",
                 is[CREDENTIAL]));
    if (is[PROXY_HEADER] > 0)
        apply(m, STR(NETWORKING
                     "DestinationRule\nmetadata: {name: proxied, namespace: default}\n"
                     "spec: {host: proxied, trafficPolicy: {proxyProtocol: {version: V1}}}\n"));
}

static void add_connections(struct mesh *m)
{
    const unsigned *is = m->is;

    (void)add_service(m, "default", "db", 30, "a:TCP:5432", true);
    if (is[RIVAL] > 0) /* it claims an address or a name of another */
        (void)add_service(m, "default", "a", is[RIVAL] == 1 ? 12 : 30, "a:HTTP:80,b:TCP:5432",
                          true);
    if (is[TCP_RULE] > 0)
        apply(m,
              TEXT(m,
                   NETWORKING "VirtualService\nmetadata: {name: db, namespace: default}\n"
                              "spec: {hosts: [db], tcp: [{route: [{destination: {host: %s}}]}]}\n",
                   is[TCP_RULE] == 1 ? "mirror" : "mirrors"));
    if (is[SIDECAR] == 2)
        apply(m, STR(NETWORKING "Sidecar\nmetadata: {name: default, namespace: default}\n"
                                "spec: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}\n"));
}

static void add_guards(struct mesh *m, const char *app, unsigned access, unsigned limit)
{
    if (access > 0)
        apply(m, TEXT(m,
                      SECURITY "AuthorizationPolicy\nmetadata: {name: %s, namespace: default}\n"
                               "spec: {selector: {matchLabels: {app: %s}}, action: DENY, rules: "
                               "[{to: [{operation: {%s, paths: [/x]}}]}]}\n",
                      app, app, access == 1 ? "hosts: [nowhere.example.com]" : "methods: [PUT]"));
    if (limit > 0)
        apply(m, TEXT(m,
                      "apiVersion: weft/v1\nkind: RateLimit\nmetadata: {name: %s, namespace: "
                      "default}\nspec: {selector: {matchLabels: {app: %s}}, limits: [{name: all, "
                      "requests: %u, interval: 1s}]}\n",
                      app, app, limit));
}

static void add_served(struct mesh *m)
{
    const unsigned *is = m->is;
    struct local_service *s = &m->w.locals[0];

    world_leave_loopback(&m->w);
    s->app.ip[3] += (uint8_t)is[OWN_ADDRESS];
    if (is[CALLERS] > 0)
        s->calls = (struct caller_key){.is_set = true, .has_user = true, .user = 1000};
    (void)add_service(m, "default", "served", 31, "http:HTTP:9000", false);
    add_guards(m, "served", is[ACCESS], is[LIMIT]);
    if (is[OWN_POOL] > 0)
        apply(m, TEXT(m,
                      NETWORKING "DestinationRule\nmetadata: {name: served, namespace: default}\n"
                                 "spec: {host: served, trafficPolicy: {connectionPool: {tcp: "
                                 "{maxConnections: %u}}}}\n",
                      is[OWN_POOL]));
    if (is[OWN_TLS] > 0)
        apply(m, TEXT(m,
                      SECURITY "PeerAuthentication\nmetadata: {name: p, namespace: %s}\n"
                               "spec: {mtls: {mode: STRICT}}\n",
                      is[OWN_TLS] == 1 ? "default" : "istio-system"));
    apply(m, TEXT(m,
                  SECURITY "RequestAuthentication\nmetadata: {name: r, namespace: default}\n"
                           "spec: {jwtRules: [{issuer: i%u, jwksUri: 'https://keys.test/'}]}\n",
                  is[ISSUER]));
    m->keys = (struct issuer_keys){ISSUER_KEYS_MISSING, STR_NONE};
    m->w.self.issuer_keys = &m->issuers;
    if (is[KEYS] > 0)
        map_put(&m->issuers, STR("https://keys.test/"), &m->keys);
    apply(m,
          STR(SECURITY "AuthorizationPolicy\nmetadata: {name: users, namespace: default}\n"
                       "spec: {action: CUSTOM, provider: {credentialName: users}, rules: [{}]}\n"));
    apply(m, TEXT(m,
                  "apiVersion: weft/v1\nkind: Credential\nmetadata: {name: users, namespace: "
                  "default}\nspec: {users: [{name: u%u, passwordHash: '$2b$05$%053d'}]}\n",
                  is[USERS], 0));
}

static void add_sites(struct mesh *m)
{
    const unsigned *is = m->is;

    add_guards(m, "edge", is[GATEWAY_ACCESS], is[GATEWAY_LIMIT]);
    apply(m, TEXT(m,
                  NETWORKING "Gateway\nmetadata: {name: g3, namespace: default}\nspec:\n"
                             "  selector: {app: edge}\n  servers:\n"
                             "  - {port: {number: 443, name: a, protocol: HTTPS}, hosts: "
                             "['*.example.com'], tls: {mode: SIMPLE, credentialName: site, "
                             "minProtocolVersion: TLSV1_%u}}\n"
                             "  - {port: {number: 443, name: c, protocol: HTTPS}, hosts: [c.test], "
                             "tls: {mode: ISTIO_MUTUAL}}\n",
                  2 + is[SERVER] % 2));
    if (is[OTHER_SERVER] > 0)
        apply(m, TEXT(m,
                      NETWORKING "Gateway\nmetadata: {name: g4, namespace: default}\nspec:\n"
                                 "  selector: {app: edge}\n  servers:\n"
                                 "  - {port: {number: 443, name: b, protocol: HTTPS}, hosts: "
                                 "['%s/nowhere.example.com'], tls: {mode: ISTIO_MUTUAL}}\n",
                      is[OTHER_SERVER] == 1 ? "*" : "shop"));
    apply(m, TEXT(m,
                  "apiVersion: weft/v1\nkind: Credential\nmetadata: {name: site, namespace: "
                  "default}\nspec: {certificate: \"-----BEGIN CERTIFICATE-----\\nA%u\\n-----END "
                  "CERTIFICATE-----\", privateKey: \"-----BEGIN PRIVATE KEY-----\\nA\\n-----END "
                  "PRIVATE KEY-----\"}\n",
                  is[CERTIFICATE]));
}

static void digest_services(struct mesh *m)
{
    struct buf text;

    buf_init(&text, SIZE_MAX / 2);
    for (size_t i = 0; i < m->w.c.service_count; i++) {
        buf_clear(&text);
        catalog_write_service(m->w.c.services[i], &text);
        m->w.c.services[i]->digest = digest_of(m, buf_str(&text));
    }
    buf_done(&text);
}

static void mesh_init(struct mesh *m, const unsigned *is, bool has_fixed_digests)
{
    *m = (struct mesh){.is = is, .has_fixed_digests = has_fixed_digests};
    world_init(&m->w);
    map_init(&m->names);
    if (is[DOMAIN_NAME] == 2)
        m->w.c.domain = STR("other.local");
    m->w.self.name_addresses = &m->names;
    m->w.self.host_id = TEXT(m, "H%u", is[HOST_ID]);
    m->w.self.locality = TEXT(m, "r%u/z", is[LOCALITY]);
    m->w.self.network = TEXT(m, "n%u", is[NETWORK]);
    (void)world_local(&m->w, is[CALLER_NS] == 2 ? "shop" : "default", "served",
                      (uint16_t)(9000 + is[OWN_PORT]), "http",
                      TEXT(m, "app=served,tier=t%u", is[CALLER_LABEL]).p);
    (void)world_local(&m->w, "default", "edge", 0, "",
                      TEXT(m, "app=edge,tier=t%u", is[GATEWAY_LABEL]).p);
    add_services(m);
    add_routes(m);
    add_policies(m);
    add_connections(m);
    add_served(m);
    add_sites(m);
    digest_services(m);
}

/* With its warnings. */
static struct snapshot *compile_to(const unsigned *is, bool has_fixed_digests,
                                   const struct snapshot *previous, struct buf *text)
{
    struct snapshot *s;
    struct mesh m;

    mesh_init(&m, is, has_fixed_digests);
    s = compile(&m.w.c, &m.w.self, previous, &m.w.f);
    CHECK(s);
    buf_clear(text);
    snapshot_dump(s, text);
    for (const struct finding *f = m.w.f.first; f; f = f->next)
        finding_print(f, text);
    map_done(&m.names);
    map_done(&m.issuers);
    world_done(&m.w);
    return s;
}

static void compare(struct str after, struct str alone, unsigned step, unsigned input)
{
    size_t at = 0;

    if (str_eq(after, alone))
        return;
    while (at < MIN(after.n, alone.n) && after.p[at] == alone.p[at])
        at++;
    at -= MIN(at, 200u);
    fail_msg("step %u, input %u: after others it is\n%.*s\nalone\n%.*s", step, input,
             STR_ARG(str_sub(after, at, MIN(after.n, at + 300))),
             STR_ARG(str_sub(alone, at, MIN(alone.n, at + 300))));
}

TEST(after_a_change_of_any_input_a_snapshot_equals_one_made_alone)
{
    unsigned is[INPUTS] = {0}, effects[INPUTS] = {0};
    uint64_t seed = 1;
    struct buf before, after, alone;
    struct snapshot *last;

    buf_init(&before, SIZE_MAX / 2);
    buf_init(&after, SIZE_MAX / 2);
    buf_init(&alone, SIZE_MAX / 2);
    last = compile_to(is, false, NULL, &before);
    for (unsigned step = 0; step < 25 * INPUTS; step++) {
        unsigned i = (unsigned)(random_next(&seed) % INPUTS);
        struct snapshot *next;

        is[i] = is[i] ? 0 : 1 + (unsigned)(random_next(&seed) % 2);
        next = compile_to(is, false, last, &after);
        snapshot_unref(compile_to(is, false, NULL, &alone));
        compare(buf_str(&after), buf_str(&alone), step, i);
        effects[i] += !str_eq(buf_str(&before), buf_str(&after));
        buf_clear(&before);
        buf_add(&before, buf_str(&after));
        snapshot_unref(last);
        last = next;
    }
    for (unsigned i = 0; i < INPUTS; i++) {
        if (effects[i] == 0)
            fail_msg("input %u has never made a difference", i);
    }
    snapshot_unref(last);
    buf_done(&before);
    buf_done(&after);
    buf_done(&alone);
}

/* A document that changes and keeps its digest shows whether it was read. */
TEST(parts_with_the_same_inputs_are_not_compiled)
{
    unsigned is[INPUTS] = {0};
    struct buf before, after;
    struct snapshot *first;

    buf_init(&before, SIZE_MAX / 2);
    buf_init(&after, SIZE_MAX / 2);
    first = compile_to(is, true, NULL, &before);
    is[RULE] = is[DELEGATE] = is[POLICY] = is[SUBSETS] = is[WORKLOAD] = 1;
    snapshot_unref(compile_to(is, true, first, &after));
    CHECK(str_eq(buf_str(&before), buf_str(&after)));
    snapshot_unref(compile_to(is, true, NULL, &after));
    CHECK(!str_eq(buf_str(&before), buf_str(&after)));
    snapshot_unref(first);
    buf_done(&before);
    buf_done(&after);
}

TEST(an_equal_part_gets_the_new_digest)
{
    unsigned is[INPUTS] = {0};
    struct snapshot *first, *second;
    struct buf before, after;

    buf_init(&before, SIZE_MAX / 2);
    buf_init(&after, SIZE_MAX / 2);
    first = compile_to(is, false, NULL, &before);
    second = compile_to(is, true, first, &before); /* all digests differ, and no part does */
    is[RULE] = is[POLICY] = 1;
    snapshot_unref(compile_to(is, true, second, &after));
    CHECK(str_eq(buf_str(&before), buf_str(&after)));
    snapshot_unref(first);
    snapshot_unref(second);
    buf_done(&before);
    buf_done(&after);
}
