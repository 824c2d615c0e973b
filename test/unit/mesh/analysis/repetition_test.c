/* The limit of what documents repeat: for a change, and for a mesh that is over it already. */
#include "cmd/modules/gateway_api/derive/verdicts.h"
#include "test/unit/fixtures/derive_world.h"

#define ISTIO(kind, name, spec) ONE("networking.istio.io/v1", kind, "infra", name, spec)
#define TO_A                    "route: [{destination: {host: a.test}}]"
#define REFUSED                 "WEFT1002|the limit is 256 MiB"

/* In a text, <COUNT TEXT> stands for COUNT copies of TEXT, and in each '#' for its number from 1.
 * Return the end of what was read. */
static const char *expand(const char *at, size_t number, struct buf *out)
{
    for (; *at && *at != '>'; at++) {
        char *text;
        const size_t count = *at == '<' ? strtoul(at + 1, &text, 10) : 0;

        if (*at == '#')
            buf_printf(out, "%zu", number);
        else if (count == 0)
            buf_addc(out, *at);
        for (size_t i = 1; i <= count; i++)
            at = expand(text + 1, i, out);
    }
    return at;
}

static const char *expanded(const char *text, struct arena *a)
{
    struct buf b;

    buf_init(&b, 1u << 24);
    (void)expand(text, 0, &b);
    text = arena_str(a, buf_str(&b)).p;
    buf_done(&b);
    return text;
}

static void check_change(size_t row, const char *stored, const char *written, size_t deletion_count,
                         const char *pieces)
{
    struct validate_index *index = validate_index_new(STR("cluster.local"));
    struct arena a = {0};
    struct derived x;
    struct docs change;
    struct buf text;

    derived_init(&x, expanded(stored, &a));
    derived_parse(&change, expanded(written, &a));
    for (size_t k = 0; k < x.docs.objects.count; k++)
        validate_index_set(index, x.docs.objects.items[k], true);
    validate_index_set_derivation(index, x.d);
    validate_change(index, &change.objects, deletion_count, NULL, &change.findings);
    buf_init(&text, 1u << 20);
    for (const struct finding *f = change.findings.first; f; f = f->next)
        finding_print(f, &text);
    check_pieces(row, buf_str(&text), pieces ? pieces : "!WEFT1002");
    CHECK((change.findings.errors > 0) == (pieces != NULL));
    buf_done(&text);
    validate_index_free(index);
    docs_done(&change);
    derived_done(&x);
    arena_done(&a);
}

#define OTHER NAMESPACE("other", "")
#define PORTS(count)                                                                               \
    ISTIO("Gateway", "g",                                                                          \
          "servers: [<" count " {port: {number: #, name: p#, protocol: HTTP}, hosts: ['*']},>]")
#define SITE(name, hosts, rules)                                                                   \
    ISTIO("VirtualService", name,                                                                  \
          "gateways: [g], hosts: [<" hosts " h#.test,>], http: [<" rules                           \
          " {match: [{uri: {exact: /#}}], " TO_A "},>]")
#define ENTRY(hosts, ports, endpoints)                                                             \
    ISTIO("ServiceEntry", "e",                                                                     \
          "resolution: DNS, hosts: [<" hosts " h#.test,>], ports: [<" ports                        \
          " {number: #, name: p#, protocol: HTTP},>], endpoints: [<" endpoints                     \
          " {address: e#.test},>]")
#define SUBSETS(host, count)                                                                       \
    ISTIO("DestinationRule", "d", "host: '" host "', subsets: [<" count " {name: s#},>]")
#define ROOT                                                                                       \
    ISTIO("VirtualService", "root",                                                                \
          "hosts: [a.test], http: [<300 {match: [{port: #}], delegate: {name: leaf}},>]")
#define LEAF(rules)                                                                                \
    ISTIO("VirtualService", "leaf", "http: [<" rules " {match: [{uri: {exact: /#}}], " TO_A "},>]")
#define ALIASES(count)                                                                             \
    ONE("mesh.istio.io/v1alpha1", "MeshConfig", "istio-system", "default",                         \
        "trustDomainAliases: [<" count " d#.test,>]")
#define POLICY                                                                                     \
    ONE("security.istio.io/v1", "AuthorizationPolicy", "infra", "p",                               \
        "rules: [{from: [{source: {principals: [<5000 cluster.local/ns/a/sa/s#,>]}}]}]")
#define LISTENERS(count) EDGE("<" count " " LISTENER("l#", "#", "HTTP", FOR_ALL) ">")
#define ROUTES(count)    "<" count " " ROUTE("infra", "r#", AT_EDGE "hostnames: [<16 h#.test,>], ") ">"

TEST(a_change_may_not_take_a_product_over_the_limit)
{
    static const struct {
        const char *stored, *change, *pieces;
    } rows[] = {
        {PORTS("2"), SITE("v", "1", "5000"), NULL},
        {PORTS("2"), "<2000 " SITE("v#", "3", "3") ">", NULL},
        {PORTS("64"), SITE("v", "100", "100"), REFUSED "|VirtualService infra/v has the largest"},
        {PORTS("64"), "<200 " SITE("v#", "16", "1") ">", REFUSED},
        {PORTS("64") "<30 " SITE("v#", "16", "1") ">", "<30 " SITE("w#", "16", "1") ">", REFUSED},
        {PORTS("1") SITE("v", "100", "100"), PORTS("64"), REFUSED "|in Gateway infra/g"},
        {ROOT, LEAF("10"), NULL},
        {ROOT, LEAF("300"), REFUSED "|VirtualService infra/root"},
        {OTHER, ENTRY("4", "4", "4096"), NULL},
        {OTHER, ENTRY("64", "64", "100"), REFUSED "|hosts, ports and endpoints"},
        {ENTRY("1", "100", "100"), SUBSETS("h1.test", "100"), REFUSED},
        {ENTRY("100", "1", "100"), SUBSETS("h1.test", "100"), NULL},
        {ENTRY("100", "1", "100"), SUBSETS("*.test", "100"), REFUSED},
        {SUBSETS("*.test", "100"), ENTRY("100", "1", "100"), REFUSED "|DestinationRule infra/d"},
        {ALIASES("4"), POLICY, NULL},
        {ALIASES("200"), POLICY, REFUSED "|trustDomainAliases"},
        {POLICY, ALIASES("200"), REFUSED},
        {LISTENERS("2"), ROUTES("200"), NULL},
        {LISTENERS("64"), ROUTES("200"), REFUSED "|listeners, hostnames and matches"},
        {LISTENERS("1") ROUTES("200"), LISTENERS("64"), REFUSED},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_change(i, rows[i].stored, rows[i].change, 0, rows[i].pieces);
}

TEST(the_gateways_of_one_gateway_have_a_limited_number_of_ports)
{
    static const char more[] =
        ISTIO("Gateway", "more",
              "servers: [{port: {number: 9999, name: p, protocol: TCP}, hosts: ['*']}]");

    check_change(0, OTHER, PORTS("1024"), 0, NULL);
    check_change(1, OTHER, PORTS("1025"), 0, "WEFT1002|at most 1024 ports");
    check_change(2, PORTS("1023"), more, 0, NULL);
    check_change(3, PORTS("1024"), more, 0, "WEFT1002|at most 1024 ports");
    check_change(4, PORTS("1100"), PORTS("1099"), 0, NULL);
}

TEST(a_mesh_over_the_limit_takes_what_does_not_add_to_it)
{
    static const char over[] = PORTS("64") SITE("v", "100", "100");

    check_change(0, over, SITE("v", "100", "100"), 1, NULL);
    check_change(1, over, SITE("v", "100", "100"), 0, NULL);
    check_change(2, over, SITE("v", "100", "99"), 0, NULL);
    check_change(3, over, ENTRY("1", "2", "3"), 0, NULL);
    check_change(4, over, SITE("v", "100", "101"), 0, REFUSED);
}

TEST(of_too_many_stored_routes_the_largest_are_left_out)
{
    struct arena a = {0};
    const struct source *s;
    size_t left_out = 0;
    struct derived x;

    derived_init(&x, expanded(LISTENERS("64") ROUTES("200")
                                  ROUTE("infra", "www", AT_EDGE HOST("www.test")),
                              &a));
    for (size_t i = 0; (s = derivation_source_at(x.d, i)); i++)
        left_out += s->is_left_out;
    CHECK(left_out > 100 && left_out < 200);
    CHECK(!derivation_source(x.d, KIND_HTTP_ROUTE, STR("infra"), STR("www"))->is_left_out);
    CHECK(!derivation_source(x.d, KIND_HTTP_ROUTE, STR("infra"), STR("r1"))->is_left_out);
    CHECK(derivation_source(x.d, KIND_HTTP_ROUTE, STR("infra"), STR("r200"))->is_left_out);
    derived_done(&x);
    arena_done(&a);
}
