/* The documents of a site, and the requests that are refused. */
#include "cmd/modules/sites/plan/plan.h"

#include "cmd/cli/module.h"
#include "cmd/modules/sites/plan/input.h"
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
    const char *flags; /* with blanks; --to web is the default */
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

/* A list has all items. */
static const struct node *list(void *arena, const char *path, struct str ns, struct str name)
{
    const char *text = strstr(path, "services") ? SERVICES : CREDENTIALS;

    (void)ns;
    (void)name;
    return node_first(read_yaml(arena, strstr(path, "status") ? STATUS : text), "items");
}

static struct site_facts facts_of(struct arena *a, const char *gateways)
{
    return (struct site_facts){read_yaml(a, arena_printf(a, SITES "gateways: [%s]", gateways).p),
                               NULL, list, a};
}

extern const struct cli_module sites_cli;

static int run(struct arena *a, const struct site_facts *facts, struct str line,
               struct site_plan *plan, struct err *err)
{
    struct str word, host;
    char *argv[ARGS_MAX];
    struct args args;
    struct site_spec r = {0};
    int count = 0;

    while (str_next(&line, ' ', &word))
        argv[count++] = (char *)(uintptr_t)arena_str(a, word).p;
    CHECK_INT(args_parse(sites_cli.commands, count, argv, &args, err), 0);
    for (size_t i = 0; i < args.rest_count; i++) {
        if (site_read_host(str_from(args.rest[i]), a, &host, err))
            return -1;
        site_add(&r, SET_HOSTS, host, a);
    }
    for (size_t i = 0; i < args.given_count; i++) {
        for (enum site_setting id = SET_HOSTS + 1; id < SITE_SETTINGS; id++) {
            if (strcmp(args.given[i].flag->name, site_settings[id].flag) == 0)
                site_add(&r, id, str_from(args.given[i].value), a);
        }
    }
    return site_plan_make(&r, facts, a, plan, err);
}

static int make(struct arena *a, const struct row *row, struct site_plan *plan, struct err *err)
{
    const struct site_facts facts = facts_of(a, row->all ? row->all : EDGE);
    const char *flags = row->flags ? row->flags : "";

    return run(a, &facts,
               arena_printf(a, "%s%s %s", row->hosts ? row->hosts : "www.test",
                            strstr(flags, "--to") ? "" : " --to web", flags),
               plan, err);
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
        {.flags = "--gateway edgy", .has = "no gateway edgy; the gateways are: edge"},
        {.all = EDGE "," TEAM, .flags = "--gateway edge", .has = "NAME: edge, shop/edge"},
        {.all = EDGE "," TWIN, .flags = "--gateway edge", .has = "not also twin"},
        {.all = EDGE "," EDGE2 "," INNER, .flags = "--gateway edge,edge2", .has = "also inner"},
        {.flags = "--to apy", .has = "no service apy; did you mean api.shop?"},
        {.flags = "--to api", .has = "no service api;"},
        {.flags = "--namespace shop", .has = "no service web in the namespace shop"},
        {.flags = "--to api.shop", .has = "several ports; give one of: api.shop:80, api"},
        {.flags = "--to web:80", .has = "no port 80; give one of: web:8080"},
        {.flags = "--to web:", .has = "no port"},
        {.flags = "--login stuff", .has = "no provider stuff that authorizes; there are: staff"},
        {.flags = "--password own", .has = "no Credential own with users; there are: users"},
        {.flags = "--allow 10.0.0.0/8,10.0.0.0/33", .has = "--allow: "},
        {.flags = "--email ops", .has = "not an address of e-mail"},
        {.flags = "--acme-directory http://a.test/", .has = "begins with https://"},
        {"https://www.test/shop", .has = "write www.test"},
        {.flags = "--to nas.lan:80", .has = "http://nas.example.com"},
        {.flags = "--to http://wbe", .has = "no service wbe"},
        {.flags = "--to ftp://a.test", .has = "scheme"},
        {.flags = "--to 10.0.0.5:80/x", .has = "has no path"},
        {.flags = "--to localhost", .has = "the gateway itself"},
        {.flags = "--path api=web", .has = "not a path"},
        {.flags = "--path /api", .has = "PATH=BACKEND"},
        {.flags = "--no-path /", .has = "no route"},
        {.flags = "--redirect www.test", .has = "lead to itself"},
        {.flags = "--redirect other.test", .has = "no request for --to"},
        {.flags = "--redirect x.test=www.test", .has = "no single host"},
        {.flags = "--redirect /a=https://a.test{uri}", .has = "without variables"},
        {.flags = "--request-header host:$host", .has = "without variables"},
        {.flags = "--header a:1 --header A:2", .has = "given twice"},
        {.flags = "--to http://u:p@10.0.0.5", .has = "has no login"},
        {.flags = "--header a", .has = "NAME: VALUE"},
        {.flags = "--no-host www.test", .has = "--remove"},
        {"bu\u0308cher.test", .has = "xn--"},
        {"www.test..", .has = "empty label"},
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
        {"*.notzone.test", .flags = "--credential any", .has = "[acme_dns]"},
        {"www.test c.test",
         .has = "c.test belongs to the site a-b.test (Gateway default/a-b-test)"},
        {"*.zone.test", .flags = "--allow ::1",
         .has = "of *.zone.test would apply to the site *.in"},
        {"a.in.zone.test", .has = "of *.in.zone.test would apply to the site a.in.zone.test"},
        {"c.test a-b.test", .has = "name that first"},
        {.flags = "--credential far", .has = "no Credential far with certificate; there are: own"},
        {.flags = "--credential users", .has = "no Credential users"},
        {.flags = "--credential site", .has = "belongs to a site"},
        {.flags = "--credential named", .has = "is not for www.test"},
        {"a.own.test a.b.own.test", .flags = "--credential own", .has = "not for a.b.own.test"},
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
        {"a.in.zone.test", .flags = "--force", .has = "a-in-zone-test"},
        {"BÜcher.test", .has = "\"xn--bcher-kva.test"},
        {"пример.test", .has = "\"xn--e1afmkfd.test"},
        {"日本語の-1例.test", .has = "\"xn---1-zb4a489klmxcvb2w6i.test"},
        {.flags = "--to default/web", .has = "\"host\":\"web.default.svc.cluster.local\"}"},
        {.flags = "--to api.mesh:80", .has = "api.shop.svc"},
        {.flags = "--max-body 1.5MB", .has = "1572864"},
        {"a.b.test", .has = "\"name\":\"a-b-test-"},
        {"*.zone.test", .has = "\"name\":\"wildcard-zone-test\""},
        {"a123456789b123456789c123456789d123456789e123456789f123456789.test",
         .has = "\"name\":\"a123456789b123456789c123456789d123456789e123456789f123-"},
        {.all = EDGE "," EDGE, .has = "\"selector\":{\"app\":\"edge\"}"},
        {.all = EDGE "," INNER, .flags = "--gateway inner", .has = "{\"app\":\"inner\"}"},
        {.all = EDGE "," TWIN, .flags = "--gateway twin", .has = "\"x\":\"y\""},
        {.all = EDGE "," EDGE2,
         .flags = "--gateway edge,edge2",
         .has = "\"selector\":{\"istio\":\"ingressgateway\"}"},
        {.all = EDGE "," TEAM, .flags = "--gateway shop/edge", .has = "\"namespace\":\"shop\""},
        {.has = "\"weft/gateway-scope\":\"namespace\""},
        {.flags = "--to api:admin -n shop",
         .has = "\"host\":\"api.shop.svc.cluster.local\",\"port\":{\"number\":9090}"},
        {"*.own.test", .flags = "--credential own", .has = "\"credentialName\":\"own\""},
        {.flags = "--allow 10.0.0.0/8,::1",
         .has = "\"notRemoteIpBlocks\":[\"10.0.0.0/8\",\"::1\"]"},
        {.flags = "--login staff",
         .has = "{\"hosts\":[\"www.test\",\"www.test:*\"],\"ports\":[\"443\"]}"},
    };

    check_rows(rows, COUNT(rows), 0);
}

TEST(a_backend_that_a_later_flag_replaces_needs_no_owner)
{
    static const struct row rows[] = {
        {.flags = "--path /api=10.0.0.5:8001 --path /api=10.0.0.5:8002"},
        {.flags = "--to 10.0.0.5:8001 --path /=10.0.0.5:8002"},
        {.flags = "--path /api=https://10.0.0.5:8001 --no-path /api"},
    };

    for (const struct row *row = rows; row < rows + COUNT(rows); row++) {
        struct site_plan plan;
        struct arena a;
        struct err err;

        arena_init(&a);
        CHECK_INT(make(&a, row, &plan, &err), 0);
        CHECK(!plan.needs_ownership);
        arena_done(&a);
    }
}

/* Judge a dry run that changes the Gateway, with `from` replaced by `to` in the stored one. */
static const char *review(struct arena *a, const char *from, const char *to)
{
    struct site_plan plan;
    struct buf text;
    struct err err;
    const char *at;

    CHECK_INT(make(a, &(struct row){0}, &plan, &err), 0);
    buf_init(&text, LIMIT_OBJECT_BYTES);
    json_write(plan.documents->first->next, 0, &text);
    at = strstr(buf_cstr(&text), from);
    CHECK(at);
    plan.present = read_yaml(
        a, arena_printf(a, "[%.*s%s%s]", (int)(at - text.p), text.p, to, at + strlen(from)).p);
    buf_done(&text);
    if (site_check_authorship(read_yaml(a, "results: [{kind: Gateway, namespace: default, "
                                           "name: www-test, result: changed}, {result: created}]"),
                              &plan, a, &err) == 0)
        return "accepted";
    return arena_str(a, str_from(err.text)).p;
}

TEST(only_the_documents_of_the_site_are_changed)
{
    static const char *const rows[][3] = {
        {"\"annotations\":{", "\"annotations\":{\"weft/owner\":\"site.www.test\",", "accepted"},
        {"\"annotations\":{", "\"annotations\":{\"weft/owner\":\"git\",", "to the owner git"},
        {"443", "8443", "accepted"},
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

/* ---- changes ---- */

/* Change the site www.test, and return its documents. */
static const char *change(struct arena *a, struct site_facts *facts, const char *flags)
{
    struct site_plan plan = {0};
    struct buf text;
    struct err err;
    const char *json;

    if (run(a, facts, arena_printf(a, "www.test %s", flags), &plan, &err))
        fail_msg("%s: %s", flags, err.text);
    buf_init(&text, LIMIT_OBJECT_BYTES);
    json_write(plan.documents, 0, &text);
    json = arena_printf(a, "items: %s", buf_cstr(&text)).p;
    buf_done(&text);
    facts->stored = read_yaml(a, json);
    return json;
}

static bool is_shown(struct arena *a, const struct site_facts *facts, const char *flag)
{
    struct buf text;
    bool is;

    buf_init(&text, LIMIT_OBJECT_BYTES);
    site_show(STR("www.test"), facts, a, &text);
    is = strstr(buf_cstr(&text), flag) != NULL;
    buf_done(&text);
    return is;
}

TEST(each_flag_changes_only_its_own_setting)
{
    static const char *const flags[][2] = {
        {"more.test", "--no-host more.test"},
        {"--allow 10.0.0.0/8", "--no-allow"},
        {"--password users", "--no-password"},
        {"--login staff", "--no-login"},
        {"--rate-limit 5/m", "--no-rate-limit"},
        {"--max-body 10M", "--no-max-body"},
        {"--hsts", "--no-hsts"},
        {"--compress", "--no-compress"},
        {"--header server:", "--no-header Server"},
        {"--request-header cookie:", "--no-header cookie"},
        {"--path /a=https://nas.test:5001", "--no-path /a/"},
        {"--strip-path /a/b=unix:///run/b", "--no-path /a/b"},
        {"--redirect /old=https://new.test/x", "--no-redirect /old"},
        {"--to h2c://127.0.0.1:81", "--to web"},
        {"--credential any", "--no-credential"},
    };
    bool is_set[COUNT(flags)] = {0};
    struct site_facts facts;
    const char *first;
    uint32_t seed = 1;
    struct arena a;

    arena_init(&a);
    facts = facts_of(&a, EDGE);
    first = change(&a, &facts, "--to web");
    for (int step = 0; step < 120; step++) {
        const size_t i = ((seed = seed * 1664525u + 1013904223u) >> 16) % COUNT(flags);
        const char *documents = change(&a, &facts, flags[i][is_set[i]]);

        CHECK_TEXT(change(&a, &facts, flags[i][is_set[i]]), documents);
        is_set[i] = !is_set[i];
        for (size_t k = 0; k < COUNT(flags); k++) {
            if (is_shown(&a, &facts, flags[k][0]) != is_set[k])
                fail_msg("%s has changed %s", flags[i][0], flags[k][0]);
        }
    }
    for (size_t i = 0; i < COUNT(flags); i++)
        (void)change(&a, &facts, flags[i][1]);
    CHECK_INT(node_path(facts.stored, "items")->count,
              node_path(read_yaml(&a, first), "items")->count);
    arena_done(&a);
}

TEST(a_change_restricts_only_if_the_former_documents_admit_more)
{
    static const struct {
        const char *flags;
        bool restricts;
    } steps[] = {
        {"--to web", false},
        {"--password users", true},
        {"--password users --to api.shop:80 more.test", false},
        {"--allow 10.0.0.0/8", true},
        {"--allow 10.0.0.0/8 --password users --to web", false},
        {"--allow ::1,10.0.0.0/8", false},
        {"--allow ::1", true},
        {"--login staff", true},
        {"--login staff --no-allow --no-password", false},
    };
    struct site_facts facts;
    struct site_plan plan;
    struct arena a;
    struct err err;

    arena_init(&a);
    facts = facts_of(&a, EDGE);
    for (size_t i = 0; i < COUNT(steps); i++) {
        CHECK_INT(run(&a, &facts, arena_printf(&a, "www.test %s", steps[i].flags), &plan, &err), 0);
        if (plan.restricts != steps[i].restricts)
            fail_msg("%s", steps[i].flags);
        (void)change(&a, &facts, steps[i].flags);
    }
    arena_done(&a);
}

TEST(edits_of_the_routes_are_kept)
{
    static const char *const rows[][3] = {
        {"{timeout: 7s, route: [{destination: {host: old}}]}", "--to web", "\"timeout\":\"7s\""},
        {"{route: [{destination: {host: web, subset: v1}}]}", "--to web", "\"subset\":\"v1\""},
        {"{match: [{uri: {prefix: /public}}], route: [{destination: {host: old}}]}", "--to web",
         "/public\"}}],\"route\":[{\"destination\":{\"host\":\"web.default.svc.cluster.local\"}}]}"
         "]"},
        {"{match: [{method: {exact: PUT}}], maxRequestBytes: 77, route: [{}]}, {route: [{}]}",
         "--max-body 1K", ":77"},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct site_facts facts = facts_of(&a, EDGE);

        facts.stored =
            read_yaml(&a, arena_printf(&a,
                                       "items: [{kind: VirtualService, metadata: {name: www-test, "
                                       "labels: {weft/site: www.test}}, spec: {http: [%s]}}]",
                                       rows[i][0])
                              .p);
        CHECK(strstr(change(&a, &facts, rows[i][1]), rows[i][2]));
        CHECK(is_shown(&a, &facts, "was edited by hand"));
    }
    arena_done(&a);
}
