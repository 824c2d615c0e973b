/* What a change of the Gateway API's documents reports, and where. */
#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "test/unit/fixtures/derive_world.h"

static bool knows_host(void *arg, struct str fqdn, struct str ns)
{
    (void)arg, (void)ns;
    return str_starts(fqdn, STR("web.")) || str_starts(fqdn, STR("pay."));
}

static bool gateway_ns(void *arg, const struct object *gateway, size_t *i, struct str *ns)
{
    (void)arg;
    *ns = gateway->meta.ns;
    return (*i)++ == 0;
}

struct row {
    const char *stored, *change;
    const char *pieces; /* of the findings; NULL: there are none */
    size_t deletion_count;
};

static void check_row(size_t i, const struct row *row)
{
    const struct validate_scope scope = {.knows_host = knows_host, .gateway_ns = gateway_ns};
    struct validate_index *index = validate_index_new(STR("cluster.local"));
    struct derived x;
    struct docs change;
    struct buf text;

    derived_init(&x, row->stored);
    derived_parse(&change, row->change);
    for (size_t k = 0; k < x.docs.objects.count; k++)
        validate_index_set(index, x.docs.objects.items[k], true);
    validate_index_set_derivation(index, x.d);
    validate_change(index, &change.objects, row->deletion_count, &scope, &change.findings);
    buf_init(&text, 1u << 16);
    for (const struct finding *f = change.findings.first; f; f = f->next)
        finding_print(f, &text);
    check_pieces(i, buf_str(&text), row->pieces ? row->pieces : "!WEFT");
    check_pieces(i, buf_str(&text), "!/derived-");
    buf_done(&text);
    validate_index_free(index);
    docs_done(&change);
    derived_done(&x);
}

#define ISTIO(kind, ns, name, spec) ONE("networking.istio.io/v1", kind, ns, name, spec)
#define OPEN                        EDGE(OPEN_HTTP)
#define SECURE                      EDGE(LISTENER("s", "443", "HTTPS", WITH_CERT))
#define SITE                        ROUTE("shop", "site", AT_EDGE HOST("a.test"))
#define PAYING                      ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE, "{" TO_BANK "}")
#define CERT                        ONE("weft/v1", "Credential", "infra", "cert", "acme: {email: ops@a.test}")
#define TO_HTTPS                                                                                   \
    ROUTE_OF("HTTPRoute", "infra", "moved", AT_EDGE,                                               \
             "{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}")
#define LENT_MUTUAL                                                                                \
    EDGE(LISTENER(                                                                                 \
        "s", "443", "HTTPS",                                                                       \
        "tls: {certificateRefs: [{name: cert, namespace: bank}], options: {" GWAPI_TERMINATE_MODE  \
        ": MUTUAL}}"))
#define RULES_FOR_WEB                                                                              \
    ISTIO("VirtualService", "shop", "v", "hosts: [web], http: [{directResponse: {status: 200}}]")

TEST(findings_point_at_the_documents_of_the_user)
{
    static const struct row rows[] = {
        {OPEN, SITE, NULL, 0},
        {OPEN TO_HTTPS, SITE, "WEFT2201|in plaintext|HTTPRoute infra/moved|sectionName", 0},
        {OPEN TO_HTTPS, ROUTE("shop", "site", AT_SECTION("http") HOST("a.test")), NULL, 0},
        {CERT, LENT_MUTUAL, "gives no authorities of clients|tls.frontend", 0},
        {CERT, SECURE, NULL, 0},
        {CERT, OPEN ROUTE("shop", "r", AT_SECTION("other")), "t.yaml:4:|WEFT2119|no listener", 0},
        {CERT, SITE, "t.yaml:2:|WEFT2119|Gateway infra/edge does not exist", 0},
        {OPEN, PAYING, "t.yaml:2:|WEFT2120|bank/pay", 0},
        {OPEN GRANT("HTTPRoute", "shop", ""), PAYING, NULL, 0},
        {OPEN, ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE, "{backendRefs: [{name: x, port: 80}]}"),
         "t.yaml:2:|warning|x.shop", 0},
        {OPEN, SECURE, "t.yaml:2:|warning|no Credential infra/cert|credential create cert", 0},
        {EDGE(OPEN_TCP) TCP_ROUTE("shop", "old", AT_EDGE), TCP_ROUTE("shop", "new", AT_EDGE),
         "t.yaml:2:|the older TCPRoute shop/old", 0},
        {RULES_FOR_WEB, ROUTE("shop", "r", AT_WEB("")), "WEFT2201|VirtualService shop/v", 0},
        {ROUTE("shop", "r", AT_WEB("")), RULES_FOR_WEB, "WEFT2201|HTTPRoute shop/r", 0},
        {ROUTE("shop", "r", AT_WEB("")), ROUTE("blog", "r", AT_WEB("namespace: shop")), NULL, 0},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_row(i, &rows[i]);
}

TEST(a_change_reports_what_it_takes_from_stored_documents)
{
    static const struct row rows[] = {
        {OPEN SITE, OPEN, "WEFT2119|does not exist|HTTPRoute shop/site", 1},
        {OPEN SITE, EDGE(LISTENER("http", "80", "HTTP", "")), "does not admit|shop/site", 0},
        {OPEN PAYING GRANT("HTTPRoute", "shop", ""), GRANT("HTTPRoute", "shop", ""), "WEFT2120", 1},
        {OPEN PAYING, NAMESPACE("shop", "a: b"), NULL, 0},
        {SECURE CERT, CERT, "!warning|KubernetesGateway infra/edge", 1},
        {SECURE CERT, SECURE CERT, NULL, 2},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_row(i, &rows[i]);
}

TEST(a_change_cannot_admit_a_stored_route_to_the_host_of_a_third_team)
{
#define SELECTING  EDGE(LISTENER("h", "80", "HTTP", FOR_LABELLED)) NAMESPACE("shop", "edge: open")
#define BLOG(host) ROUTE("blog", "r", AT_EDGE HOST(host))
#define NARROW     LISTENER("a", "81", "HTTP", "hostname: a.test, " FOR_ALL)
#define REFUSED                                                                                    \
    "!warning|would admit HTTPRoute blog/r to the host a.test, which HTTPRoute shop/site"
    static const struct row rows[] = {
        {SELECTING BLOG("a.test") SITE, NAMESPACE("blog", "edge: open"), REFUSED, 0},
        {SELECTING BLOG("b.test") SITE, NAMESPACE("blog", "edge: open"), NULL, 0},
        {SELECTING BLOG("a.test") SITE, NAMESPACE("blog", "edge: open") BLOG("a.test"), NULL, 0},
        {OPEN BLOG("*.test") SITE, EDGE(OPEN_HTTP NARROW), REFUSED, 0},
        /* The two share the host already. */
        {OPEN BLOG("a.test") SITE, EDGE(OPEN_HTTP NARROW), NULL, 0},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_row(i, &rows[i]);
}
