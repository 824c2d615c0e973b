#include "cmd/modules/gateway_api/derive/status.h"

#include "mesh/kinds/credential.h"
#include "test/unit/fixtures/derive_world.h"

#define SECURE_WITH(refs) LISTENER("s", "443", "HTTPS", "tls: {certificateRefs: [" refs "]}")
#define BORROWER          EDGE(SECURE_WITH("{name: cert, namespace: bank}"))
#define LENDS(from, to)                                                                            \
    API("ReferenceGrant", "bank", "g",                                                             \
        "from: [{group: gateway.networking.k8s.io, " from "}], to: [{group: '', " to "}]")
#define TO_EDGE "kind: Gateway, namespace: infra"

static bool has_service(void *arg, struct str fqdn, struct str ns, uint32_t port)
{
    (void)arg, (void)ns;
    return str_eq(fqdn, STR("web.shop.svc.cluster.local")) && (port == 0 || port == 80);
}

static const struct credential *credential(void *arg, struct str ns, struct str name)
{
    static struct credential_acme acme;
    static const struct credential other = {.certificate = STR_INIT("c.test")};
    static const struct credential shown = {.certificate = STR_INIT("a.test,*.b.test")},
                                   empty = {.acme = &acme};

    (void)arg, (void)ns;
    if (str_eq(name, STR("other")))
        return &other;
    if (str_eq(name, STR("ordered")))
        return &empty;
    return str_eq(name, STR("cert")) ? &shown : NULL;
}

static size_t addresses(void *arg, const struct object *gateway, struct str **out)
{
    static struct str address = STR_INIT("10.0.0.9");

    (void)arg;
    *out = &address;
    return str_eq(gateway->meta.name, STR("edge"));
}

/* The port 1000 + N has the state N. */
static struct listening listening(void *arg, const struct listening_port *port)
{
    (void)arg;
    if (port->number >= 1000 && port->number < 1000 + LISTENING_OPEN)
        return (struct listening){(enum listening_state)(port->number - 1000), STR("why")};
    return (struct listening){.state = LISTENING_OPEN};
}

static struct str certificate_hosts(struct str pem, struct arena *a)
{
    (void)a;
    return pem;
}

static bool is_strict(void *arg, struct str fqdn, struct str port_name)
{
    (void)arg, (void)fqdn;
    return str_eq(port_name, STR("strict"));
}

static const struct derive_facts facts = {NULL,      has_service,       credential, addresses,
                                          listening, certificate_hosts, is_strict};

TEST(the_status_has_the_standard_reasons)
{
    /* The status is that of the first document. */
    static const struct {
        const char *documents, *pieces;
    } rows[] = {
        {EDGE(OPEN_HTTP) ROUTE("shop", "r", AT_EDGE "hostnames: [a.test, b.test], "),
         "value:10.0.0.9|attachedRoutes:1|HTTPRoute|GRPCRoute|!False"},
        {EDGE_WITH("addresses: [{value: 10.0.0.1}], ", OPEN_HTTP), "value:10.0.0.1|!10.0.0.9"},
        {API("Gateway", "infra", "other", "gatewayClassName: any, listeners: [" OPEN_HTTP "]"),
         "Programmed,status:False,reason:AddressNotAssigned"},
        {EDGE(LISTENER("s", "443", "HTTPS", WITH_CERT)), "!False"},
        {EDGE(LISTENER("s", "443", "HTTPS", "tls: {certificateRefs: [{name: lost}]}")),
         "Programmed,status:False|listeners|reason:InvalidCertificateRef"},
        {EDGE_WITH("tls: {frontend: {default: {validation: {caCertificateRefs: [{name: ca}]}}}}, ",
                   LISTENER("s", "443", "HTTPS", WITH_CERT)),
         "reason:NoValidCACertificate|reason:InvalidCACertificateRef"},
        {EDGE(LISTENER("h", "80", "HTTP", "allowedRoutes: {kinds: [{kind: TCPRoute}]}")),
         "supportedKinds:[]|reason:InvalidRouteKinds"},
        {ROUTE("shop", "r", AT_EDGE) EDGE(OPEN_HTTP), "name:edge|Accepted|ResolvedRefs|!False"},
        {ROUTE("shop", "r", AT_EDGE), "reason:NoMatchingParent"},
        {ROUTE("shop", "r", AT_SECTION("other")) EDGE(OPEN_HTTP), "reason:NoMatchingParent"},
        {ROUTE("shop", "r", AT_EDGE) EDGE(OPEN_TCP), "reason:NotAllowedByListeners"},
        {ROUTE("shop", "r", AT_EDGE) EDGE(LISTENER("h", "80", "HTTP", "")),
         "reason:NotAllowedByListeners"},
        {ROUTE("infra", "r", AT_EDGE HOST("a.test"))
             EDGE(LISTENER("h", "80", "HTTP", "hostname: b.test")),
         "reason:NoMatchingListenerHostname|reason:BackendNotFound"},
        {ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE, "{" TO_BANK "}") EDGE(OPEN_HTTP),
         "Accepted,status:True|reason:RefNotPermitted"},
        {ROUTE("shop", "r", AT_WEB("")), "kind:Service|!False"},
        {ROUTE("blog", "r", AT_WEB("")), "reason:NoMatchingParent"},
        {ROUTE("shop", "r", AT_WEB("port: 81")), "reason:NoMatchingParent"},
        {ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE, "{backendRefs: [{name: web, port: 81}]}")
             EDGE(OPEN_HTTP),
         "Accepted,status:True|ResolvedRefs,status:False,reason:BackendNotFound"},
        {EDGE(SECURE_WITH("{name: lost}, {name: cert}")),
         "reason:InvalidCertificateRef|!Programmed,status:False"},
        {EDGE(SECURE_WITH("{name: ordered}")),
         "reason:InvalidCertificateRef|!Programmed,status:True"},
        {BORROWER, "reason:RefNotPermitted|!Programmed,status:True"},
        {BORROWER LENDS(TO_EDGE, "kind: Secret"), "!False"},
        {BORROWER LENDS(TO_EDGE, "kind: Secret, name: cert"), "!False"},
        {BORROWER LENDS(TO_EDGE, "kind: Secret, name: other"), "reason:RefNotPermitted"},
        {BORROWER LENDS(TO_EDGE, "kind: Service"), "reason:RefNotPermitted"},
        {BORROWER LENDS("kind: Gateway, namespace: shop", "kind: Secret"),
         "reason:RefNotPermitted"},
        {BORROWER LENDS("kind: HTTPRoute, namespace: infra", "kind: Secret"),
         "reason:RefNotPermitted"},
        {EDGE(LISTENER("h", "1001", "HTTP", "")), "reason:Pending|!Programmed,status:True"},
        {EDGE(LISTENER("h", "1003", "HTTP", "")), "Accepted,status:False|!Programmed,status:True"},
        {EDGE(LISTENER("h", "1004", "HTTP", "")), "reason:PortUnavailable|!Programmed,status:True"},
        {EDGE(LISTENER("h", "1004", "HTTP", "") OPEN_HTTP),
         "Programmed,status:True|reason:PortUnavailable"},
        {EDGE_WITH("addresses: [{value: 10.0.0.1}], ", LISTENER("h", "1004", "HTTP", "")),
         "reason:AddressNotUsable|!10.0.0.1"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct derived x;
        struct node *status;

        derived_init(&x, rows[i].documents);
        status = derive_status(x.d, &x.docs.objects.items[0]->meta, &facts, &x.docs.arena);
        check_pieces(i, derived_brief(status, &x.docs.arena), rows[i].pieces);
        derived_done(&x);
    }
}

TEST(a_document_fails_only_where_visitors_do)
{
#define AT(host, refs) EDGE(SECURE_WITH(refs)) ROUTE("infra", "r", AT_EDGE HOST(host))
#define RULE(rule)     ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE, "{" rule "}") EDGE(OPEN_HTTP)
#define POLICY(port)                                                                               \
    API("BackendTLSPolicy", "shop", "p",                                                           \
        "targetRefs: [{group: '', kind: Service, name: web, sectionName: " port "}], "             \
        "validation: {hostname: a.test, wellKnownCACertificates: System}")
    static const struct {
        const char *documents;
        enum derive_grade grade;
    } rows[] = {
        {AT("a.test", "{name: cert}"), DERIVE_WELL},
        {AT("a.b.test", "{name: cert}"), DERIVE_WELL},
        {AT("*.c.test", "{name: cert}"), DERIVE_WELL},
        {AT("a.test", "{name: lost}"), DERIVE_FAILING},
        {AT("a.test", "{name: ordered}"), DERIVE_INCOMPLETE},
        {EDGE(SECURE_WITH("{name: lost}")), DERIVE_INCOMPLETE},
        {AT("a.a.b.test", "{name: cert}"), DERIVE_INCOMPLETE},
        {AT("a.test", "{name: cert}, {name: lost}"), DERIVE_INCOMPLETE},
        {AT("c.test", "{name: cert}, {name: lost}"), DERIVE_FAILING},
        {AT("c.test", "{name: cert}, {name: cert, namespace: bank}"), DERIVE_FAILING},
        {EDGE(SECURE_WITH("{name: cert}") LISTENER(
             "t", "443", "HTTPS", "hostname: c.test, tls: {certificateRefs: [{name: other}]}"))
             ROUTE("infra", "r", AT_EDGE HOST("c.test")),
         DERIVE_WELL},
        {RULE("backendRefs: [{name: lost, port: 80}, {name: web, port: 81}]"), DERIVE_FAILING},
        {RULE("backendRefs: [{name: web, port: 80}, {name: web, port: 81, weight: 0}]"),
         DERIVE_INCOMPLETE},
        {RULE(TO_WEB ", filters: [{type: RequestMirror, requestMirror: {backendRef: {name: web, "
                     "port: 81}}}]"),
         DERIVE_INCOMPLETE},
        {POLICY("open") RULE(TO_WEB), DERIVE_WELL},
        {POLICY("strict") RULE(TO_WEB), DERIVE_FAILING},
        {POLICY("strict"), DERIVE_WELL},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct derive_fault fault;
        struct derived x;

        derived_init(&x, rows[i].documents);
        fault = derive_status_fault(x.d, &x.docs.objects.items[0]->meta, &facts, &x.docs.arena);
        if (fault.grade != rows[i].grade)
            fail_msg("row %zu: grade %d, %.*s", i, (int)fault.grade, STR_ARG(fault.message));
        derived_done(&x);
    }
}

TEST(a_stored_gateway_of_istio_cannot_name_the_credential_of_another_namespace)
{
    struct derived x;
    struct object_list rules;

    derived_init(&x,
                 ONE("networking.istio.io/v1", "Gateway", "shop", "thief",
                     "servers: [{port: {number: 443, name: s, protocol: HTTPS}, hosts: [a.test], "
                     "tls: {mode: SIMPLE, credentialName: 'kubernetes-gateway://bank/cert'}}]"));
    rules = derivation_rules(x.d, x.docs.objects.items, x.docs.objects.count, &x.docs.arena);
    CHECK_INT(x.docs.objects.count, 1);
    CHECK_INT(rules.count, 0);
    derived_done(&x);
}
