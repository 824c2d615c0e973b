#include "mesh/derive/status.h"

#include "test/unit/fixtures/derive_world.h"

static bool has_service(void *arg, struct str fqdn, struct str ns)
{
    (void)arg, (void)ns;
    return str_eq(fqdn, STR("web.shop.svc.cluster.local"));
}

static bool has_credential(void *arg, struct str ns, struct str name)
{
    (void)arg;
    return str_eq(ns, STR("infra")) && str_eq(name, STR("cert"));
}

static size_t addresses(void *arg, struct str ns, struct str name, struct arena *a,
                        struct str **out)
{
    (void)arg, (void)ns;
    *out = arena_copy(a, &STR("10.0.0.9"), sizeof(**out));
    return str_eq(name, STR("edge"));
}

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
    };
    const struct derive_facts facts = {NULL, has_service, has_credential, addresses};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct derived x;
        struct node *status;

        derived_init(&x, rows[i].documents);
        status = derive_status(x.d, &x.docs.objects.items[0]->meta, &facts, &x.docs.arena);
        check_pieces(i, derived_brief(status, &x.docs.arena), rows[i].pieces);
        derived_done(&x);
    }
}
