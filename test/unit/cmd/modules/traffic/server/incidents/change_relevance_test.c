/* Which change of a document a finding names. */
#include "test/test.h"

#include "cmd/modules/traffic/server/incidents/change_relevance.h"

#define NETWORKING  "networking.istio.io/v1"
#define GATEWAY_API "gateway.networking.k8s.io/v1"
#define SECURITY    "security.istio.io/v1"

#define DOCUMENT(api, kind, ns, more, spec)                                                        \
    "{'apiVersion':'" api "','kind':'" kind "','metadata':{'name':'x','namespace':'" ns "'" more   \
    "},'spec':{" spec "}}"
#define RULE(ns, spec) DOCUMENT(NETWORKING, "DestinationRule", ns, "", spec)
#define ROUTES(hosts, more, to)                                                                    \
    DOCUMENT(NETWORKING, "VirtualService", "a", "",                                                \
             "'hosts':[" hosts "]," more "'http':[{'route':[{'destination':{'host':'" to "'}}]}]")
#define POLICY(ns, spec) DOCUMENT(SECURITY, "AuthorizationPolicy", ns, "", spec)
#define SELECTS(app)     "'selector':{'matchLabels':{'app':'" app "'}}"
#define AT_GATEWAY       "'gateways':['public'],"
#define GATEWAY                                                                                    \
    DOCUMENT(NETWORKING, "Gateway", "a", "",                                                       \
             "'selector':{'app':'edge'},'servers':[{'port':{'number':443,'name':'s','protocol':"   \
             "'HTTPS'},'hosts':['*'],'tls':{'mode':'SIMPLE','credentialName':'www'}}]")
#define ROUTE(parent, to)                                                                          \
    DOCUMENT(GATEWAY_API, "HTTPRoute", "a", "",                                                    \
             "'parentRefs':[{" parent "}],'rules':[{'backendRefs':[{'name':'" to                   \
             "','port':80}]}]")
#define LISTENER(ns)                                                                               \
    DOCUMENT(GATEWAY_API, "Gateway", ns, "",                                                       \
             "'gatewayClassName':'a','listeners':[{'name':'s','port':443,'protocol':'HTTPS','tls'" \
             ":{'certificateRefs':[{'name':'www'}]}}]")

/* Whose calls a finding is about. */
enum { FROM_SHOP = 1, FROM_GATEWAY = 2, OF_GATEWAY = 4, OF_WEB = FROM_SHOP | FROM_GATEWAY };

static struct arena arena;

static struct str json_of(const char *text)
{
    struct str json = arena_str(&arena, str_from(text));

    for (char *at = (char *)(uintptr_t)json.p; at && *at; at++)
        *at = *at == '\'' ? '"' : *at;
    return json;
}

static struct local_service workload(const char *name)
{
    struct label *app = ARENA_ARRAY(&arena, 2, struct label);
    const bool is_gateway = strcmp(name, "edge") == 0;

    *app = (struct label){STR("app"), str_from(name)};
    app[1] = (struct label){STR("gateway.networking.k8s.io/gateway-name"), STR("x")};
    return (struct local_service){.ns = STR("a"),
                                  .name = app->value,
                                  .labels = {app, is_gateway ? 2 : 1},
                                  .is_gateway = is_gateway};
}

/* web calls db. */
static struct relevance relevance_of(unsigned finding)
{
    static const struct catalog all = {.domain = STR_INIT("cluster.local"),
                                       .root_namespace = STR_INIT("istio-system")};
    const struct local_service web = workload("web"), edge = workload("edge"),
                               shop = workload("shop");
    struct relevance c;

    if (finding == OF_GATEWAY) {
        relevance_init(&c, &all, &(struct party){PARTY_GATEWAY, STR("a"), STR("edge")}, &arena);
    } else {
        relevance_init(&c, &all, &(struct party){PARTY_SERVICE, STR("a"), STR("web")}, &arena);
        relevance_add_caller(&c, finding == FROM_SHOP ? &shop : &edge);
        relevance_add_host(&c, &(struct party){PARTY_SERVICE, STR("a"), STR("db")});
    }
    relevance_offer(&c, &web);
    relevance_offer(&c, &edge);
    return c;
}

TEST(a_document_is_blamed_only_where_it_has_an_effect)
{
    static const struct {
        const char *json;
        unsigned findings;
    } rows[] = {
        {ROUTES("'web'", "", "web"), FROM_SHOP},
        {ROUTES("'webshop','old-web'", "", "webshop"), 0},
        {ROUTES("'db'", "", "db"), OF_WEB},
        {ROUTES("'*'", AT_GATEWAY, "web"), FROM_GATEWAY | OF_GATEWAY},
        {ROUTES("'*'", AT_GATEWAY, "blog"), OF_GATEWAY},
        {RULE("a", "'host':'web'"), OF_WEB},
        {RULE("b", "'host':'web'"), 0},
        {RULE("b", "'host':'web.a.svc.cluster.local'"), OF_WEB},
        {RULE("istio-system", "'host':'*.local'"), OF_WEB},
        {RULE("a", "'host':'*.example.com'"), 0},
        {POLICY("a", SELECTS("web")), OF_WEB},
        {POLICY("a", SELECTS("shop")), 0},
        {POLICY("a", SELECTS("edge")), FROM_GATEWAY | OF_GATEWAY},
        {POLICY("b", "'action':'ALLOW'"), 0},
        {POLICY("istio-system", "'action':'ALLOW'"), OF_WEB | OF_GATEWAY},
        {DOCUMENT(SECURITY, "PeerAuthentication", "a", "", "'mtls':{'mode':'STRICT'}"), OF_WEB},
        {DOCUMENT(SECURITY, "PeerAuthentication", "b", "", "'mtls':{'mode':'STRICT'}"), 0},
        {DOCUMENT(NETWORKING, "Sidecar", "a", "",
                  "'workloadSelector':{'labels':{'app':'shop'}},'egress':[{'hosts':['./*']}]"),
         FROM_SHOP},
        {DOCUMENT(NETWORKING, "ServiceEntry", "a", "",
                  "'hosts':['x.org'],'ports':[{'number':80,'name':'http'}]"),
         0},
        {DOCUMENT("telemetry.istio.io/v1", "Telemetry", "a", "", "'metrics':[{}]"), 0},
        {GATEWAY, OF_GATEWAY},
        {ROUTE("'name':'x'", "web"), FROM_GATEWAY | OF_GATEWAY},
        {ROUTE("'name':'x'", "blog"), OF_GATEWAY},
        {ROUTE("'name':'other'", "web"), 0},
        {ROUTE("'group':'','kind':'Service','name':'db'", "db"), OF_WEB},
        {ROUTE("'group':'','kind':'Service','name':'blog'", "blog"), 0},
        {LISTENER("a"), FROM_GATEWAY | OF_GATEWAY},
        {LISTENER("b"), 0},
    };

    arena_init(&arena);
    for (size_t i = 0; i < COUNT(rows); i++) {
        for (unsigned finding = FROM_SHOP; finding <= OF_GATEWAY; finding *= 2) {
            const struct relevance c = relevance_of(finding);
            bool is_blamed = rows[i].findings & finding;

            /* whether it is created or deleted */
            if (relevance_of_change(&c, STR_NONE, json_of(rows[i].json)) != is_blamed ||
                relevance_of_change(&c, json_of(rows[i].json), STR_NONE) != is_blamed)
                fail_msg("row %zu, finding %u", i, finding);
        }
    }
    arena_done(&arena);
}

TEST(a_change_without_an_effect_is_not_blamed)
{
    static const struct {
        const char *json;
        bool is_blamed;
    } rows[] = {
        {DOCUMENT(NETWORKING, "DestinationRule", "a", ",'labels':{'team':'b'}", "'host':'web'"),
         false},
        {DOCUMENT(NETWORKING, "DestinationRule", "a", ",'annotations':{'weft/expected':'slow'}",
                  "'host':'web'"),
         false},
        {RULE("a", "'host':'web','exportTo':['.']"), true},
        {RULE("a", "'host':'blog'"), true},
    };
    struct relevance c;

    arena_init(&arena);
    c = relevance_of(FROM_SHOP);
    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(
            relevance_of_change(&c, json_of(RULE("a", "'host':'web'")), json_of(rows[i].json)),
            rows[i].is_blamed);
    arena_done(&arena);
}

TEST(a_certificate_is_blamed_only_for_the_connections_that_use_it)
{
    static const char rule[] = RULE(
        "a", "'host':'web','trafficPolicy':{'tls':{'mode':'MUTUAL','credentialName':'client'}}");

    arena_init(&arena);
    for (unsigned finding = FROM_SHOP; finding <= OF_GATEWAY; finding *= 2) {
        const struct relevance c = relevance_of(finding);

        CHECK_INT(relevance_uses_credential(&c, json_of(GATEWAY), STR("www")),
                  finding == OF_GATEWAY);
        CHECK_INT(relevance_uses_credential(&c, json_of(LISTENER("a")), STR("www")),
                  finding == OF_GATEWAY);
        CHECK_INT(relevance_uses_credential(&c, json_of(rule), STR("client")),
                  finding != OF_GATEWAY);
        CHECK(!relevance_uses_credential(&c, json_of(rule), STR("web")));
    }
    arena_done(&arena);
}
