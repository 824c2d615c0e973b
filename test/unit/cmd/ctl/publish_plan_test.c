/* The documents of a site, and the requests that are refused. */
#include "cmd/ctl/publish_plan.h"

#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/yaml.h"
#include "test/test.h"

#define EDGE  "{namespace: default, name: edge, labels: {app: edge, istio: ingressgateway}}"
#define EDGE2 "{namespace: default, name: edge2, labels: {app: edge2, istio: ingressgateway}}"
#define INNER "{namespace: default, name: inner, labels: {app: inner, istio: ingressgateway}}"
#define TWIN  "{namespace: default, name: twin, labels: {app: edge, istio: ingressgateway, x: y}}"
#define TEAM  "{namespace: shop, name: edge, labels: {app: edge}}"

#define SITES                                                                                      \
    "items: [{site: a-b.test, name: a-b-test, namespace: default, hosts: [a-b.test, c.test], "     \
    "gateways: [{namespace: default, name: edge}]}, "                                              \
    "{site: w, namespace: default, hosts: ['*.in.zone.test'], restrictions: [allow], "             \
    "gateways: [{namespace: default, name: edge}]}]\n"                                             \
    "providers: [staff]\n"                                                                         \
    "dnsZones: [zone.test]\n"

#define SERVICES                                                                                   \
    "items:\n"                                                                                     \
    "- {namespace: default, name: web, fqdn: web.default.svc.cluster.local, "                      \
    "ports: [{number: 8080}]}\n"                                                                   \
    "- {namespace: shop, name: api, fqdn: api.shop.svc.cluster.local, "                            \
    "ports: [{number: 80, name: http}, {number: 9090, name: admin}]}\n"

#define CREDENTIALS                                                                                \
    "items:\n"                                                                                     \
    "- {metadata: {namespace: default, name: own}, spec: {certificate: x}}\n"                      \
    "- {metadata: {namespace: default, name: named}, spec: {acme: {hosts: [a.test]}}}\n"           \
    "- {metadata: {namespace: default, name: any}, spec: {acme: {}}}\n"                            \
    "- {metadata: {namespace: default, name: site, labels: {weft/site: x}}, spec: {acme: {}}}\n"   \
    "- {metadata: {namespace: default, name: users}, spec: {users: [{name: ann}]}}\n"              \
    "- {metadata: {namespace: shop, name: far}, spec: {certificate: x}}\n"

#define STATUS "items: [{namespace: default, name: own, certificate: {names: ['*.own.test']}}]"

/* A request, and what its documents or its error must have. */
struct row {
    const char *hosts; /* with blanks; NULL: www.test */
    const char *all;   /* the gateways of the mesh; NULL: EDGE */
    struct site_request r;
    const char *has;
};

static struct node *read_yaml(struct arena *a, const char *text)
{
    struct node_document *d;
    struct findings f;

    findings_init(&f, a);
    CHECK_INT(yaml_parse(str_from(text), STR("test"), a, &d, &f), 0);
    return d->root;
}

static int make(struct arena *a, const struct row *row, struct site_plan *plan, struct err *err)
{
    const struct site_facts facts = {
        read_yaml(a, arena_printf(a, SITES "gateways: [%s]", row->all ? row->all : EDGE).p),
        read_yaml(a, SERVICES), read_yaml(a, CREDENTIALS), read_yaml(a, STATUS)};
    struct str rest = str_from(row->hosts ? row->hosts : "www.test"), word, hosts[4];
    struct site_request r = row->r;

    r.to = r.to.n ? r.to : STR("web");
    for (r.hosts = hosts; str_next(&rest, ' ', &word); r.host_count++) {
        if (site_read_host(word, a, &hosts[r.host_count], err))
            return -1;
    }
    return site_plan_make(&r, &facts, a, plan, err);
}

static void check_rows(const struct row *rows, size_t count, int result)
{
    for (const struct row *row = rows; row < rows + count; row++) {
        struct site_plan plan;
        struct err err = {0};
        struct arena a;
        struct buf text;
        int rc;

        arena_init(&a);
        buf_init(&text, LIMIT_OBJECT_BYTES);
        rc = make(&a, row, &plan, &err);
        if (rc == 0)
            json_write(plan.documents, 0, &text);
        else
            buf_adds(&text, err.text);
        if (rc != result || !strstr(buf_cstr(&text), row->has))
            fail_msg("wanted %s in: %s", row->has, buf_cstr(&text));
        buf_done(&text);
        arena_done(&a);
    }
}

TEST(bad_input_is_refused_with_a_remedy)
{
    static const struct row rows[] = {
        {.all = "", .has = "weft join TOKEN --gateway"},
        {.all = EDGE "," INNER, .has = "--gateway: edge, inner"},
        {.r.gateways = STR_INIT("edgy"), .has = "no gateway edgy; the gateways are: edge"},
        {.all = EDGE "," TEAM, .r.gateways = STR_INIT("edge"), .has = "NAME: edge, shop/edge"},
        {.all = EDGE "," TWIN, .r.gateways = STR_INIT("edge"), .has = "not also twin"},
        {.all = EDGE "," EDGE2 "," INNER,
         .r.gateways = STR_INIT("edge,edge2"),
         .has = "also inner"},
        {.r.to = STR_INIT("apy"), .has = "the services are: api.shop, web.default"},
        {.r.to = STR_INIT("api"), .has = "no service api;"},
        {.r.ns = STR_INIT("shop"), .has = "no service web in the namespace shop"},
        {.r.to = STR_INIT("api.shop"), .has = "several ports; give --to one of: api.shop:80, api"},
        {.r.to = STR_INIT("web:80"), .has = "no port 80; give --to one of: web:8080"},
        {.r.to = STR_INIT("web:"), .has = "no port"},
        {.r.login = STR_INIT("stuff"),
         .has = "no provider stuff that authorizes; there are: staff"},
        {.r.password = STR_INIT("own"), .has = "no Credential own with users; there are: users"},
        {.r.allow = STR_INIT("10.0.0.0/8,10.0.0.0/33"), .has = "--allow: "},
        {.r.email = STR_INIT("ops"), .has = "not an address of e-mail"},
        {.r.directory = STR_INIT("http://a.test/"), .has = "begins with https://"},
        {"https://www.test/shop", .has = "write www.test"},
        {"www.test:8443", .has = "write www.test"},
        {"192.0.2.1", .has = "is an address"},
        {"2001:db8::1", .has = "is an address"},
        {"http://[2001:db8::1]/", .has = "is an address"},
        {"wiki", .has = "wiki.internal with --credential"},
        {"*", .has = "not a full name"},
        {"*.test", .has = "not a full name"},
        {"a_b.test", .has = "a_b.test"},
        {"www.test WWW.test.", .has = "named twice"},
        {"*.other.test", .has = "[acme_dns]"},
        {"*.notzone.test", .r.credential = STR_INIT("any"), .has = "[acme_dns]"},
        {"www.test c.test",
         .has = "c.test belongs to the site a-b.test (Gateway default/a-b-test)"},
        {"*.zone.test", .r.allow = STR_INIT("::1"),
         .has = "of *.zone.test would apply to the site *.in"},
        {"a.in.zone.test", .has = "of *.in.zone.test would apply to the site a.in.zone.test"},
        {"c.test a-b.test", .has = "name that first"},
        {.r.credential = STR_INIT("far"),
         .has = "no Credential far with certificate; there are: own"},
        {.r.credential = STR_INIT("users"), .has = "no Credential users"},
        {.r.credential = STR_INIT("site"), .has = "belongs to a site"},
        {.r.credential = STR_INIT("named"), .has = "is not for www.test"},
        {"a.own.test a.b.own.test", .r.credential = STR_INIT("own"), .has = "not for a.b.own.test"},
    };

    check_rows(rows, COUNT(rows), -1);
}

TEST(the_documents_have_what_was_asked_for)
{
    static const struct row rows[] = {
        {.has = "\"spec\":{\"acme\":{}}"},
        {"WWW.Test.", .has = "\"name\":\"www-test\",\"namespace\":\"default\",\"labels\":"
                             "{\"weft/site\":\"www.test\"}"},
        {"a-b.test", .has = "\"name\":\"a-b-test\""},
        {"a-b.test", .all = INNER "," EDGE, .has = "\"selector\":{\"app\":\"edge\"}"},
        {"a.in.zone.test", .r.is_forced = true, .has = "a-in-zone-test"},
        {"a.b.test", .has = "\"name\":\"a-b-test-"},
        {"*.zone.test", .has = "\"name\":\"wildcard-zone-test\""},
        {"a123456789b123456789c123456789d123456789e123456789f123456789.test",
         .has = "\"name\":\"a123456789b123456789c123456789d123456789e123456789f123-"},
        {.all = EDGE "," EDGE, .has = "\"selector\":{\"app\":\"edge\"}"},
        {.all = EDGE "," INNER, .r.gateways = STR_INIT("inner"), .has = "{\"app\":\"inner\"}"},
        {.all = EDGE "," TWIN, .r.gateways = STR_INIT("twin"), .has = "\"x\":\"y\""},
        {.all = EDGE "," EDGE2,
         .r.gateways = STR_INIT("edge,edge2"),
         .has = "\"selector\":{\"istio\":\"ingressgateway\"}"},
        {.all = EDGE "," TEAM,
         .r.gateways = STR_INIT("shop/edge"),
         .has = "\"namespace\":\"shop\""},
        {.has = "\"weft/gateway-scope\":\"namespace\""},
        {.r = {.to = STR_INIT("api:admin"), .ns = STR_INIT("shop")},
         .has = "\"host\":\"api.shop.svc.cluster.local\",\"port\":{\"number\":9090}"},
        {"*.own.test", .r.credential = STR_INIT("own"), .has = "\"credentialName\":\"own\""},
        {.r.allow = STR_INIT("10.0.0.0/8,::1"),
         .has = "\"notRemoteIpBlocks\":[\"10.0.0.0/8\",\"::1\"]"},
        {.r.allow = STR_INIT("::1"), .has = "\"match\":[{\"port\":443}]"},
        {.r.login = STR_INIT("staff"),
         .has = "{\"hosts\":[\"www.test\",\"www.test:*\"],\"ports\":[\"443\"]}"},
    };

    check_rows(rows, COUNT(rows), 0);
}

/* Judge a dry run that changes the Gateway, with `from` replaced by `to` in the stored one. */
static const char *review(struct arena *a, const char *from, const char *to)
{
    struct node *stored;
    struct site_plan plan;
    struct buf text;
    struct err err;
    const char *at;

    CHECK_INT(make(a, &(struct row){0}, &plan, &err), 0);
    buf_init(&text, LIMIT_OBJECT_BYTES);
    json_write(plan.documents->first->next, 0, &text);
    at = strstr(buf_cstr(&text), from);
    CHECK(at);
    stored = read_yaml(
        a,
        arena_printf(a, "items: [%.*s%s%s]", (int)(at - text.p), text.p, to, at + strlen(from)).p);
    buf_done(&text);
    if (site_check_authorship(read_yaml(a, "results: [{kind: Gateway, namespace: default, "
                                           "name: www-test, result: changed}, {result: created}]"),
                              stored, a, &err) == 0)
        return "accepted";
    return arena_str(a, str_from(err.text)).p;
}

TEST(only_what_the_command_wrote_is_replaced)
{
    static const char *const rows[][3] = {
        {"\"annotations\":{", "\"annotations\":{\"weft/owner\":\"site.www.test\",", "accepted"},
        {"\"number\":443,\"protocol\":\"HTTPS\"", "\"protocol\":\"HTTPS\",\"number\":443",
         "accepted"},
        {"\"annotations\":{", "\"annotations\":{\"weft/owner\":\"git\",", "to the owner git"},
        {"\"annotations\":{", "\"annotations\":{\"weft/compression\":\"br\",", "edited by hand"},
        {"\"labels\":{", "\"labels\":{\"team\":\"a\",", "edited by hand"},
        {"443", "8443", "edited by hand"},
        {"weft/site-digest", "other", "edited by hand"},
        {"\"name\":\"www-test\"", "\"name\":\"other\"", "default/www-test exists without"},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const char *verdict = review(&a, rows[i][0], rows[i][1]);

        if (!strstr(verdict, rows[i][2]))
            fail_msg("%s: %s", rows[i][1], verdict);
    }
    arena_done(&a);
}
