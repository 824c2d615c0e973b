#include "cmd/modules/gateway_api/derive/backend_tls.h"

#include "test/unit/fixtures/derive_world.h"

#define PEM(what, text) "\"-----BEGIN " what "-----\\n" text "\\n-----END " what "-----\\n\""
#define CA(ns, name, text)                                                                         \
    ONE("weft/v1", "Credential", ns, name, "caCertificates: " PEM("CERTIFICATE", text))
#define OWN(ns)                                                                                    \
    ONE("weft/v1", "Credential", ns, "own",                                                        \
        "certificate: " PEM("CERTIFICATE", "Cert") ", privateKey: " PEM("PRIVATE KEY", "Keys"))
#define POLICY_IN(ns, name, target, more)                                                          \
    API("BackendTLSPolicy", ns, name,                                                              \
        "targetRefs: [{" target "}], validation: {hostname: " name ".test, " more "}")
#define POLICY(more)   POLICY_IN("shop", "a", "name: web", more)
#define TRUSTING(refs) POLICY("caCertificateRefs: [" refs "]")
#define SYSTEM         "wellKnownCACertificates: System"
#define TO_SHOP        ROUTE("shop", "r", AT_EDGE)
#define SITE           EDGE(OPEN_HTTP) TO_SHOP
#define SHOWING(ref)                                                                               \
    EDGE_WITH("tls: {backend: {clientCertificateRef: {" ref "}}}, ", OPEN_HTTP) TO_SHOP
#define LEND(kind)                                                                                 \
    API("ReferenceGrant", "bank", "g",                                                             \
        "from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: infra}], "            \
        "to: [{group: '', kind: " kind "}]")
#define ENTRY(ns, more)                                                                            \
    ONE("networking.istio.io/v1", "ServiceEntry", ns, "e",                                         \
        "hosts: [a.example, b.example], ports: [{number: 80, name: http}], " more)
#define OF_ENTRY "group: networking.istio.io, kind: ServiceEntry, name: e"
#define TO_A                                                                                       \
    "{backendRefs: [{group: networking.istio.io, kind: Hostname, name: a.example, port: 80}]}"
#define CLOSED "!kind:Credential|kind:DestinationRule|credentialName:derived-"

struct row {
    const char *documents, *pieces;
};

/* The derived documents, each of which agents can decode, and then the verdicts. */
static struct str text_of(const struct derivation *d, struct arena *a)
{
    const struct object_list list = derivation_documents(d);
    struct str text = STR("");
    const struct source *s;

    for (size_t i = 0; i < list.count; i++) {
        const struct node *root = encode_object(list.items[i], a);
        struct docs again;
        struct buf b;

        buf_init(&b, 1u << 20);
        json_write(root, 0, &b);
        derived_parse(&again, arena_printf(a, "%.*s", STR_ARG(buf_str(&b))).p);
        docs_done(&again);
        buf_done(&b);
        text = arena_printf(a, "%.*s%.*s", STR_ARG(text), STR_ARG(derived_brief(root, a)));
    }
    for (size_t i = 0; (s = derivation_source_at(d, i)); i++) {
        const struct backend_tls_verdict v = backend_tls_judge(d, s->object, a);

        text = arena_printf(a, "%.*s<%.*s%s%s%s%s>", STR_ARG(text), STR_ARG(s->object->meta.name),
                            v.flaw.reason ? " " : "", v.flaw.reason ? v.flaw.reason : "",
                            v.fails ? " fails" : "", v.rival ? " loses" : "");
    }
    return text;
}

static void check_rows(const struct row *rows, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct derived x;

        derived_init(&x, rows[i].documents);
        check_pieces(i, text_of(x.d, &x.docs.arena), rows[i].pieces);
        derived_done(&x);
    }
}

TEST(a_policy_gives_a_rule_to_the_gateways_that_lead_to_its_target)
{
    static const struct row rows[] = {
        {SITE POLICY(SYSTEM), "!kind:Credential|!credentialName|namespace:infra|backend-tls:*|"
                              "host:web.shop.svc|SIMPLE|subjectAltNames:[a.test]|sni:a.test|"
                              "gateway-name:edge|<a>"},
        {SITE POLICY(SYSTEM ", subjectAltNames: [{type: URI, uri: 'spiffe://b/c'}]"),
         "subjectAltNames:[spiffe://b/c]|sni:a.test"},
        {SITE POLICY_IN("shop", "a", "name: web, sectionName: tls", SYSTEM), "backend-tls:tls"},
        {SITE POLICY(SYSTEM) POLICY_IN("shop", "b", "name: web", SYSTEM),
         "sni:a.test|!sni:b.test|<a>|<b loses>"},
        {SITE POLICY(SYSTEM) POLICY_IN("shop", "b", "name: web, sectionName: tls", SYSTEM),
         "sni:b.test|<a>|<b>"},
        {SITE POLICY_IN("bank", "a", "name: web", SYSTEM), "!DestinationRule"},
        {EDGE(OPEN_HTTP) ROUTE("shop", "r", AT_WEB("")) POLICY(SYSTEM), "!DestinationRule"},
        {EDGE(OPEN_TCP) TCP_ROUTE("shop", "r", AT_EDGE) POLICY(SYSTEM), "sni:a.test"},
        {EDGE(LISTENER("t", "443", "TLS", "tls: {mode: Passthrough}, " FOR_ALL))
             ROUTE_OF("TLSRoute", "shop", "r", AT_EDGE, "{" TO_WEB "}") POLICY(SYSTEM),
         "VirtualService|!DestinationRule"},
        {EDGE(OPEN_HTTP) ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE, TO_A) ENTRY("bank", "")
             POLICY_IN("bank", "a", OF_ENTRY, SYSTEM),
         "DestinationRule|host:a.example|!b.example"},
        /* A team's private entry says nothing about the gateway's calls. */
        {EDGE(OPEN_HTTP) ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE, TO_A)
             ENTRY("bank", "exportTo: ['.']") POLICY_IN("bank", "a", OF_ENTRY, SYSTEM),
         "!DestinationRule"},
    };

    check_rows(rows, COUNT(rows));
}

TEST(a_reference_that_cannot_be_used_leaves_the_rule_without_its_credential)
{
    static const struct row rows[] = {
        {SITE TRUSTING("{name: ca}") CA("shop", "ca", "Root"), "kind:Credential|infra|Root|<a>"},
        {SITE TRUSTING("{name: ca}, {name: cb}") CA("shop", "ca", "Root") CA("shop", "cb", "More"),
         "Root|More|<a>"},
        {SITE TRUSTING("{name: no}, {name: ca}") CA("shop", "ca", "Root"),
         "Root|<a InvalidCACertificateRef>"},
        {SITE TRUSTING("{name: ca}") CA("infra", "ca", "Root"),
         CLOSED "|<a InvalidCACertificateRef fails>"},
        {SITE TRUSTING("{name: own}") OWN("shop"), CLOSED "|<a InvalidCACertificateRef fails>"},
        {SITE TRUSTING("{kind: Bundle, name: ca}") CA("shop", "ca", "Root"),
         CLOSED "|<a InvalidKind fails>"},
        {SHOWING("name: own") OWN("infra") POLICY(SYSTEM), "Cert|Keys|mode:MUTUAL|<edge>"},
        {SHOWING("name: own") OWN("infra") TRUSTING("{name: ca}"), CLOSED},
        {SHOWING("name: own") POLICY(SYSTEM), CLOSED "|<edge InvalidClientCertificateRef fails>"},
        {SHOWING("name: own, namespace: bank") OWN("bank") LEND("Service") POLICY(SYSTEM),
         CLOSED "|<edge RefNotPermitted fails>"},
        {SHOWING("name: own, namespace: bank") OWN("bank") LEND("Secret") POLICY(SYSTEM),
         "Keys|<edge>"},
        /* The key beside the authorities stays in its namespace. */
        {SITE TRUSTING("{name: ca}")
             ONE("weft/v1", "Credential", "shop", "ca",
                 "caCertificates: " PEM("CERTIFICATE", "Root") ", certificate: " PEM(
                     "CERTIFICATE", "Cert") ", privateKey: " PEM("PRIVATE KEY", "Keys")),
         "Root|!Keys"},
    };

    check_rows(rows, COUNT(rows));
}

#define AT_ENTRY(more) "parentRefs: [{" OF_ENTRY more "}], "

TEST(a_route_for_an_entry_reaches_no_further_than_the_entry)
{
    static const struct row rows[] = {
        {ENTRY("shop", "") ROUTE("shop", "r", AT_ENTRY("")), "hosts:[a.example]|!exportTo"},
        {ENTRY("shop", "") ROUTE("shop", "r", AT_ENTRY(", port: 80")), "hosts:[b.example]|port:80"},
        {ENTRY("shop", "exportTo: ['.', hr]") ROUTE("shop", "r", AT_ENTRY("")), "exportTo:[.,hr]"},
        {ENTRY("shop", "exportTo: ['~']") ROUTE("shop", "r", AT_ENTRY("")), "!VirtualService"},
        {ENTRY("bank", "") ROUTE("shop", "r", AT_ENTRY(", namespace: bank")), "exportTo:[.]"},
        {ENTRY("bank", "exportTo: ['.']") ROUTE("shop", "r", AT_ENTRY(", namespace: bank")),
         "!VirtualService"},
        {ENTRY("bank", "") ROUTE("shop", "r", AT_ENTRY("")), "!VirtualService"},
    };

    check_rows(rows, COUNT(rows));
}

TEST(only_named_entries_and_credentials_are_read)
{
    struct derived x;

    derived_init(&x, CA("shop", "ca", "Root") ENTRY("shop", "") CA("bank", "ca", "Root")
                         ENTRY("bank", "") TRUSTING("{name: ca}") ROUTE("shop", "r", AT_ENTRY("")));
    for (size_t i = 0; i < 4; i++)
        CHECK_INT(derivation_reads(x.d, &x.docs.objects.items[i]->meta), i < 2);
    derived_done(&x);
}
