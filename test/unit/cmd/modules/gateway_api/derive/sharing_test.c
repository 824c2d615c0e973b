#include "cmd/modules/gateway_api/derive/sharing.h"

#include "test/unit/fixtures/derive_world.h"

#define SECURE       LISTENER("https", "443", "HTTPS", WITH_CERT ", " FOR_ALL)
#define SHOP(host)   ROUTE("shop", "site", AT_EDGE HOST(host))
#define BLOG(host)   ROUTE("blog", "new", AT_EDGE HOST(host))
#define OLD(host)    ROUTE("blog", "old", AT_EDGE HOST(host))
#define NEEDS_A_HOST "a host"
#define WILDCARD     "a wildcard"
#define REDIRECT(ns, hosts, to)                                                                    \
    ROUTE_OF("HTTPRoute", ns, "moved", AT_SECTION("http") hosts,                                   \
             "{filters: [{type: RequestRedirect, requestRedirect: {" to "}}]}")
#define FOR_TEAM(ns, host)                                                                         \
    LISTENER(ns, "81", "HTTP",                                                                     \
             "hostname: '" host "', allowedRoutes: {namespaces: {from: Selector, selector: "       \
             "{matchLabels: {kubernetes.io/metadata.name: " ns "}}}}")
#define TO_HTTPS  "filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]"
#define IF_PLAIN  "matches: [{headers: [{name: x-forwarded-proto, value: http}]}], "
#define API_PATHS "{matches: [{path: {value: /api}}], " TO_WEB "}"
#define OWNERS(hosts, rules)                                                                       \
    EDGE(OPEN_HTTP SECURE) ROUTE_OF("HTTPRoute", "infra", "own", AT_SECTION("http") hosts, rules)

TEST(a_team_cannot_take_the_host_of_another)
{
    /* The team has the namespaces blog and wiki. `holder` is the name of the route in its way. */
    static const struct {
        const char *stored, *route, *holder;
    } rows[] = {
        {EDGE(OPEN_HTTP) SHOP("a.test"), BLOG("b.test"), ""},
        {EDGE(OPEN_HTTP) SHOP("a.test"), BLOG("a.test"), "site"},
        {EDGE(OPEN_HTTP) SHOP("*.test"), BLOG("a.test"), "site"},
        {EDGE(OPEN_HTTP) ROUTE("infra", "all", AT_EDGE), BLOG("a.test"), "all"},
        {EDGE(OPEN_HTTP) ROUTE("wiki", "site", AT_EDGE HOST("a.test")), BLOG("a.test"), ""},
        {EDGE(OPEN_HTTP), ROUTE("blog", "new", AT_EDGE), NEEDS_A_HOST},
        {EDGE(OPEN_HTTP), ROUTE("blog", "new", "parentRefs: [{name: own}], "), ""},
        {EDGE(OPEN_HTTP) SHOP("a.test"), BLOG("*.test"), WILDCARD},
        /* A wildcard takes no host that has routes, unless a listener narrows it to that host. */
        {EDGE(OPEN_HTTP) OLD("*.test") SHOP("a.test"), BLOG("*.test"), ""},
        {EDGE(LISTENER("a", "80", "HTTP", "hostname: a.test, " FOR_ALL)) SHOP("a.test"),
         BLOG("*.test"), "site"},
        {EDGE(OPEN_HTTP) OLD("*.test") SHOP("a.test"), BLOG("a.test"), "site"},
        /* An old route gains nothing by its age, and loses nothing to a later wildcard. */
        {EDGE(OPEN_HTTP) OLD("b.test") SHOP("a.test"), OLD("a.test"), "site"},
        {EDGE(OPEN_HTTP) OLD("b.test") SHOP("*.test"), OLD("b.test"), ""},
        /* The HTTP side of a site is held too, but not by the owner's redirect of all hosts. */
        {EDGE(OPEN_HTTP SECURE) ROUTE("shop", "site", AT_SECTION("https") HOST("a.test")),
         ROUTE("blog", "new", AT_SECTION("http") HOST("a.test")), "site"},
        {EDGE(OPEN_HTTP SECURE) ROUTE("infra", "all", AT_SECTION("http")),
         ROUTE("blog", "new", AT_SECTION("https") HOST("a.test")), ""},
        /* The owner's redirect to HTTPS holds no host, whether or not its listener admits teams. */
        {EDGE(LISTENER("http", "80", "HTTP", "") SECURE) REDIRECT("infra", "", "scheme: https"),
         BLOG("a.test"), ""},
        {EDGE(OPEN_HTTP SECURE) REDIRECT("infra", "", "scheme: https"), BLOG("a.test"), ""},
        {EDGE(OPEN_HTTP SECURE) REDIRECT("infra", HOST("a.test"), "scheme: https"), BLOG("a.test"),
         ""},
        {REDIRECT("infra", HOST("*.test"), "scheme: https"), BLOG("a.test"), ""},
        {EDGE(OPEN_HTTP SECURE) REDIRECT("infra", "", "scheme: https, hostname: b.test"),
         BLOG("a.test"), "moved"},
        {EDGE(OPEN_HTTP SECURE) REDIRECT("shop", HOST("a.test"), "scheme: https"), BLOG("a.test"),
         "moved"},
        {EDGE(OPEN_HTTP SECURE) REDIRECT("infra", "", "scheme: https")
             ROUTE("infra", "admin", AT_SECTION("https") HOST("a.test")),
         ROUTE("blog", "new", AT_SECTION("http") HOST("a.test")), "admin"},
        /* A listener holds its hosts before they have a route. */
        {EDGE(OPEN_HTTP FOR_TEAM("shop", "a.test")), BLOG("a.test"), "edge"},
        {EDGE(OPEN_HTTP FOR_TEAM("shop", "*.a.test")), BLOG("b.a.test"), "edge"},
        {EDGE(OPEN_HTTP FOR_TEAM("shop", "a.test")), BLOG("b.test"), ""},
        {EDGE(OPEN_HTTP FOR_TEAM("blog", "a.test")), BLOG("a.test"), ""},
        {EDGE(OPEN_HTTP FOR_TEAM("shop", "a.test")) BLOG("a.test"), BLOG("a.test"), ""},
        {EDGE(OPEN_HTTP FOR_TEAM("shop", "*.test") FOR_TEAM("blog", "a.test")), BLOG("a.test"), ""},
        {EDGE(OPEN_HTTP LISTENER("own", "81", "HTTP", "hostname: a.test")), BLOG("a.test"), "edge"},
        {EDGE(OPEN_HTTP LISTENER("own", "81", "HTTP", "hostname: '*.test'")), BLOG("a.test"), ""},
        /* A site that the owner serves beside a redirect is held. */
        {OWNERS(HOST("a.test"), "{" IF_PLAIN TO_HTTPS "}"), BLOG("a.test"), ""},
        {OWNERS(HOST("a.test"), "{" IF_PLAIN TO_HTTPS "}, {" TO_WEB "}"), BLOG("a.test"), "own"},
        {OWNERS("", "{" IF_PLAIN TO_HTTPS "}, {" TO_WEB "}"), BLOG("a.test"), "own"},
        {OWNERS(HOST("a.test"), "{" TO_HTTPS "}, " API_PATHS), BLOG("a.test"), "own"},
        {OWNERS("", "{" TO_HTTPS "}, " API_PATHS), BLOG("a.test"), ""},
        {OWNERS("", "{" TO_HTTPS "}") ROUTE("infra", "apps", AT_SECTION("https") HOST("*.test")),
         ROUTE("blog", "new", AT_SECTION("http") HOST("a.test")), "apps"},
        /* The route would wait for a label, or for the Gateway. */
        {EDGE(LISTENER("h", "80", "HTTP", FOR_LABELLED)) NAMESPACE("shop", "edge: open")
             SHOP("a.test"),
         BLOG("a.test"), "site"},
        {SHOP("a.test"), BLOG("a.test"), "site"},
        {SHOP("a.test"), BLOG("b.test"), ""},
        {EDGE(OPEN_HTTP OPEN_TCP) SHOP("a.test"), TCP_ROUTE("blog", "new", AT_EDGE), ""},
        {EDGE(OPEN_TCP) TCP_ROUTE("shop", "db", AT_EDGE), TCP_ROUTE("blog", "new", AT_EDGE), "db"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct sharing_conflict conflict;
        struct str holder = STR("");
        struct derived x;
        struct docs new;
        struct sharing_editor editor = {.namespaces = STR("blog,wiki"), .arena = &new.arena};

        derived_init(&x, rows[i].stored);
        derived_parse(&new, rows[i].route);
        if (sharing_find_conflict(x.d, new.objects.items[0], &editor, &conflict))
            holder = conflict.holder                       ? conflict.holder->meta.name
                     : conflict.reason == SHARING_WILDCARD ? STR(WILDCARD)
                                                           : STR(NEEDS_A_HOST);
        if (!str_eq(holder, str_from(rows[i].holder)))
            fail_msg("row %zu: %.*s", i, STR_ARG(holder));
        docs_done(&new);
        derived_done(&x);
    }
}

TEST(a_selector_has_its_labels_and_namespaces)
{
    const struct object *gateway;
    struct str *names;
    struct derived x;
    size_t count;

    derived_init(&x, EDGE(LISTENER("h", "80", "HTTP", FOR_LABELLED)) NAMESPACE("shop", "edge: open")
                         NAMESPACE("bank", "edge: shut") NAMESPACE("blog", "edge: open")
                             SHOP("a.test"));
    gateway = x.docs.objects.items[0];
    CHECK(sharing_selector_of(x.d, STR("edge")) == gateway);
    CHECK(sharing_selector_of(x.d, STR("team")) == NULL);
    CHECK(sharing_admitted(x.d, gateway, NULL, 0, &x.docs.arena, &names, &count));
    CHECK_INT(count, 2);
    CHECK(str_eq(names[0], STR("blog")) && str_eq(names[1], STR("shop")));
    derived_done(&x);
}

TEST(a_selector_admits_more_namespaces_than_there_are_documents)
{
    static const struct str teams[] = {STR_INIT("wiki"), STR_INIT("blog"), STR_INIT("shop")};
    struct str *names;
    struct derived x;
    size_t count;

    derived_init(&x, EDGE(LISTENER("h", "80", "HTTP",
                                   "allowedRoutes: {namespaces: {from: Selector, selector: {}}}")));
    CHECK(sharing_admitted(x.d, x.docs.objects.items[0], teams, COUNT(teams), &x.docs.arena, &names,
                           &count));
    CHECK_INT(count, COUNT(teams) + 1); /* with the Gateway's own */
    CHECK(str_eq(names[0], STR("blog")) && str_eq(names[count - 1], STR("wiki")));
    derived_done(&x);
}
