#include "proxy/http/route.h"

#include "mesh/base/arena.h"
#include "test/test.h"

struct world {
    struct arena a;
    struct http_head h;
    struct route routes[3];
    struct vhost v;
};

static void world_init(struct world *w, const char *method, const char *path)
{
    memset(w, 0, sizeof(*w));
    arena_init(&w->a);
    http_head_init(&w->h, &w->a, true);
    w->h.method = str_from(method);
    w->h.path = str_from(path);
    w->h.scheme = STR("http");
    w->h.authority = STR("svc.test:80");
    w->v.routes = w->routes;
    w->v.route_count = COUNT(w->routes);
    for (size_t i = 0; i < COUNT(w->routes); i++)
        w->routes[i].name = i == 0 ? STR("zero") : i == 1 ? STR("one") : STR("two");
}

static void check_route(struct world *w, const char *want)
{
    const struct route *r = NULL;

    route_index_build(&w->v);
    CHECK_INT(route_find(&w->v, &w->h, NULL, &r), want ? MATCH_YES : MATCH_NO);
    if (want)
        CHECK_STR(r->name, want);
    arena_done(&w->v.part.arena);
    arena_done(&w->a);
}

TEST(the_first_route_that_matches_wins_and_the_query_is_not_part_of_the_path)
{
    struct world w;

    world_init(&w, "GET", "/a/b?x=1");
    w.routes[0].match.path = (struct match_string){.kind = MATCH_EXACT, .text = STR("/a")};
    w.routes[1].match.path = (struct match_string){.kind = MATCH_EXACT, .text = STR("/a/b")};
    check_route(&w, "one");
    world_init(&w, "GET", "/a/b");
    w.routes[0].match.path = (struct match_string){.kind = MATCH_PREFIX, .text = STR("/a")};
    check_route(&w, "zero");
}

static size_t draw(uint64_t *seed, size_t below)
{
    *seed = *seed * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(*seed >> 33) % below;
}

/* Of few parts, so that paths often begin alike. Some are longer than a key of the index. */
static struct str draw_path(uint64_t *seed, struct arena *a, bool is_long)
{
    static const char *const parts[] = {"/", "/a", "/A", "/b", "a", "D", ";x", "%61", "/\xc3\xa4"};
    struct str path = arena_printf(a, "/%.*d", is_long ? (int)TEXT_KEY_MAX - 4 : 0, 0);

    for (size_t n = draw(seed, 4); n > 0; n--)
        path = arena_printf(a, "%s%s", path.p, parts[draw(seed, COUNT(parts))]);
    return path;
}

static struct str draw_regex(uint64_t *seed, struct arena *a, bool is_long)
{
    static const char *const parts[] = {"", ".*", "[^/]+", "/[ab]*", "(/a|/b)", "?", "|/b"};

    return arena_printf(a, "%s%s%s", draw_path(seed, a, is_long).p, parts[draw(seed, COUNT(parts))],
                        draw(seed, 2) ? draw_path(seed, a, false).p : "");
}

static void draw_route(uint64_t *seed, struct arena *a, bool is_long, struct route *r)
{
    struct match_string *path = &r->match.path;
    const size_t kind = draw(seed, 40);
    struct err err;

    path->kind = kind == 0 ? MATCH_ANY : kind < 10 ? MATCH_REGEX : kind < 16 ? MATCH_PREFIX : MATCH_EXACT;
    path->text = (path->kind == MATCH_REGEX ? draw_regex : draw_path)(seed, a, is_long);
    if (path->kind == MATCH_REGEX && draw(seed, 24) > 0) /* otherwise it gives MATCH_FAILED */
        path->regex = regex_new(path->text, &err);
    r->match.path_nocase = draw(seed, 4) == 0;
    if (draw(seed, 2))
        r->match.method = (struct match_string){.kind = MATCH_EXACT, .text = STR("POST")};
    if (draw(seed, 4) == 0) {
        r->action = ROUTE_DIRECT_RESPONSE;
        r->answer.status = draw(seed, 3) ? 403 : 200;
    }
}

/* The same routes, all under the key for any path. */
static struct vhost without_index(const struct vhost *v, struct arena *a)
{
    struct vhost all = {.routes = v->routes, .route_count = v->route_count};
    struct text_index_builder b = {0};

    for (size_t i = 0; i < v->route_count; i++)
        text_index_add(&b, &(struct text_key){0}, i);
    all.index = (struct route_index){.paths = text_index_build(&b, a), .first_refusal = v->route_count};
    return all;
}

TEST(the_index_finds_the_route_that_trying_all_in_order_finds)
{
    size_t results[MATCH_FAILED + 1] = {0};

    for (uint64_t round = 0; round < 300; round++) {
        const bool is_long = round % 10 == 0;
        uint64_t seed = round;
        struct vhost all;
        struct world w;

        world_init(&w, "GET", "/");
        w.v.route_count = draw(&seed, 60);
        w.v.routes = ARENA_ARRAY(&w.a, w.v.route_count, struct route);
        for (size_t i = 0; i < w.v.route_count; i++)
            draw_route(&seed, &w.a, is_long, &w.v.routes[i]);
        route_index_build(&w.v);
        all = without_index(&w.v, &w.a);
        for (size_t i = 0; i < 100; i++) {
            struct stream stream = {0}; /* without one, a path has no variants */
            const struct stream_info s = {.arena = &w.a, .stream = &stream};
            const struct route *got = NULL, *want = NULL;
            enum match_result result;

            w.h.path = draw_path(&seed, &w.a, is_long);
            w.h.method = draw(&seed, 2) ? STR("GET") : STR("POST");
            result = route_find(&all, &w.h, &s, &want);
            if (route_find(&w.v, &w.h, &s, &got) != result || got != want)
                fail_msg("seed %d: the index finds another route for %s", (int)round, w.h.path.p);
            results[result]++;
        }
        for (size_t i = 0; i < w.v.route_count; i++)
            regex_free(w.v.routes[i].match.path.regex);
        arena_done(&w.v.part.arena);
        arena_done(&w.a);
    }
    CHECK(results[MATCH_NO] > 100 && results[MATCH_YES] > 100 && results[MATCH_FAILED] > 100);
}

static const char *const drawn_names[] = {"x-a", "x-b", "host"};
static const char *const drawn_values[] = {"", "a", "A", "ab", "b", "a,b", "c"};

static struct str draw_value(uint64_t *seed)
{
    return str_from(drawn_values[draw(seed, COUNT(drawn_values))]);
}

/* The regular expressions are not compiled, so they give MATCH_FAILED. */
static void draw_header_route(uint64_t *seed, struct arena *a, struct route *r)
{
    static const enum match_kind other_kinds[] = {MATCH_ANY, MATCH_PRESENT, MATCH_PREFIX, MATCH_REGEX};
    struct route_match *m = &r->match;
    struct match_string *const parts[] = {&m->method, &m->scheme, &m->authority, &m->path};

    if (draw(seed, 40) == 0)
        parts[draw(seed, COUNT(parts))]->kind = MATCH_REGEX;
    else if (draw(seed, 4) > 0)
        m->path = (struct match_string){.kind = draw(seed, 2) ? MATCH_PREFIX : MATCH_EXACT, .text = draw_path(seed, a, false)};
    if (draw(seed, 4) == 0) {
        r->action = ROUTE_DIRECT_RESPONSE;
        r->answer.status = 403;
    }
    m->header_count = draw(seed, 20) ? 1 + draw(seed, 3) : 0;
    m->headers = ARENA_ARRAY(a, m->header_count + 1, struct header_match);
    for (struct header_match *h = m->headers; h < m->headers + m->header_count; h++) {
        h->name = str_from(drawn_names[draw(seed, COUNT(drawn_names))]);
        h->value.kind = draw(seed, 6) ? MATCH_EXACT : other_kinds[draw(seed, COUNT(other_kinds))];
        h->value.text = draw_value(seed);
        h->negate = draw(seed, 10) == 0;
        h->claim = draw(seed, 20) ? STR_NONE : STR("group");
    }
}

static void draw_request(uint64_t *seed, struct world *w)
{
    http_head_init(&w->h, &w->a, true);
    w->h.method = STR("GET");
    w->h.path = draw_path(seed, &w->a, false);
    w->h.authority = draw_value(seed);
    for (size_t n = draw(seed, 4); n > 0; n--) {
        const struct str name = str_from(drawn_names[draw(seed, 2)]);

        http_add(&w->h, name, draw_value(seed));
    }
}

TEST(the_index_by_a_header_finds_the_route_that_trying_all_in_order_finds)
{
    size_t results[MATCH_FAILED + 1] = {0}, with_groups = 0;

    for (uint64_t round = 0; round < 500; round++) {
        uint64_t seed = round;
        struct vhost all;
        struct world w;

        world_init(&w, "GET", "/");
        w.v.route_count = draw(&seed, 60);
        w.v.routes = ARENA_ARRAY(&w.a, w.v.route_count, struct route);
        for (size_t i = 0; i < w.v.route_count; i++)
            draw_header_route(&seed, &w.a, &w.v.routes[i]);
        route_index_build(&w.v);
        with_groups += w.v.index.group_count > 0;
        all = without_index(&w.v, &w.a);
        for (size_t i = 0; i < 100; i++) {
            struct node *claims = node_new(&w.a, NODE_MAP);
            const struct token_facts token = {.claims = claims};
            struct stream stream = {0};
            const struct stream_info s = {.arena = &w.a, .stream = &stream, .token = &token};
            const struct route *got = NULL, *want = NULL;
            enum match_result result;

            node_set(claims, STR("group"), node_string(&w.a, draw_value(&seed)));
            draw_request(&seed, &w);
            result = route_find(&all, &w.h, &s, &want);
            if (route_find(&w.v, &w.h, &s, &got) != result || got != want)
                fail_msg("seed %d: the index finds another route for request %d", (int)round, (int)i);
            results[result]++;
        }
        arena_done(&w.v.part.arena);
        arena_done(&w.a);
    }
    CHECK(with_groups > 100);
    CHECK(results[MATCH_NO] > 100 && results[MATCH_YES] > 100 && results[MATCH_FAILED] > 100);
}

TEST(connect_goes_where_it_is_named_and_nowhere_else)
{
    static const struct {
        enum match_kind kind;
        const char *text, *want;
    } cases[] = {
        {MATCH_ANY, "", NULL}, {MATCH_PREFIX, "C", NULL}, {MATCH_EXACT, "CONNECT", "one"}, {MATCH_EXACT, "connect", NULL}};

    for (size_t i = 0; i < COUNT(cases); i++) {
        struct world w;

        world_init(&w, "CONNECT", "/");
        w.routes[0].match.path = (struct match_string){.kind = MATCH_PREFIX, .text = STR("/")};
        w.routes[1].match.method = (struct match_string){.kind = cases[i].kind, .text = str_from(cases[i].text)};
        check_route(&w, cases[i].want);
    }
}

TEST(an_authority_that_is_no_host_matters_if_a_host_in_it_could_change_the_route)
{
    static const struct {
        const char *text;
        bool depends;
    } cases[] = {
        {"a:1,b:2", false},
        {"zone/admin.testing", false},
        {"admin.test:x", true},
        {"a@Admin.Test.", true},
        {"[%61dmin.test]", true},
    };
    struct header_match host = {.name = STR("host"), .value = {.kind = MATCH_PRESENT}};
    struct route_table table = {0};
    struct listener l = {.http = &table};
    struct snapshot s = {0};
    struct vhost admin = {0};
    struct world w;

    world_init(&w, "POST", "/");
    map_init(&table.by_host);
    map_put(&table.by_host, STR("*"), &w.v);
    map_put(&table.by_host, STR("admin.test"), &admin);
    for (size_t i = 0; i < COUNT(cases); i++) {
        w.h.opaque_authority = str_from(cases[i].text);
        CHECK_INT(route_depends_on_opaque_authority(&s, &l, &w.h), cases[i].depends);
    }
    w.h.opaque_authority = STR("a:1,b:2");
    w.routes[1].match = (struct route_match){.authority = {.kind = MATCH_EXACT, .text = STR("c")}};
    CHECK(route_depends_on_opaque_authority(&s, &l, &w.h));
    w.routes[1].match = (struct route_match){.headers = &host, .header_count = 1};
    CHECK(route_depends_on_opaque_authority(&s, &l, &w.h));
    map_done(&table.by_host);
    arena_done(&w.a);
}

TEST(no_match_is_no_route)
{
    struct world w;

    world_init(&w, "GET", "/");
    for (size_t i = 0; i < 3; i++)
        w.routes[i].match.method = (struct match_string){.kind = MATCH_EXACT, .text = STR("POST")};
    check_route(&w, NULL);
}

TEST(headers_queries_and_their_absence_decide)
{
    static struct header_match jason = {
        .name = STR_INIT("end-user"), .value = {.kind = MATCH_EXACT, .text = STR_INIT("jason")},
    };
    static struct header_match without = {.name = STR_INIT("end-user"), .value = {.kind = MATCH_PRESENT}, .negate = true};
    static struct header_match method = {
        .name = STR_INIT(":method"), .value = {.kind = MATCH_EXACT, .text = STR_INIT("GET")},
    };
    static struct query_match query = {
        STR_INIT("v"), {.kind = MATCH_EXACT, .text = STR_INIT("2")}
    };
    struct world w;

    for (int who = 0; who < 3; who++) {
        world_init(&w, "GET", who == 2 ? "/?v=2" : "/");
        if (who != 1)
            http_add(&w.h, STR("end-user"), who == 0 ? STR("jason") : STR("mary"));
        w.routes[0].match.headers = &jason;
        w.routes[0].match.header_count = 1;
        w.routes[1].match.headers = &without;
        w.routes[1].match.header_count = 1;
        w.routes[2].match.queries = &query;
        w.routes[2].match.query_count = 1;
        w.routes[2].match.headers = &method;
        w.routes[2].match.header_count = 1;
        check_route(&w, who == 0 ? "zero" : who == 1 ? "one" : "two");
    }
}

TEST(a_header_that_comes_several_times_is_one_list)
{
    static const struct {
        const char *name, *first, *second, *want;
        enum match_kind kind;
        bool matches;
    } rows[] = {
        {"x",      "a",   "b",   "a",        MATCH_EXACT,  false},
        {"x",      "a",   "b",   "a,b",      MATCH_EXACT,  true },
        {"x",      "a",   NULL,  "a",        MATCH_EXACT,  true },
        {"x",      "ab",  "c",   "a",        MATCH_PREFIX, true },
        {"x",      "c",   "ab",  "a",        MATCH_PREFIX, false},
        {"x",      "",    "",    "",         MATCH_PRESENT, true},
        {"cookie", "a=1", "b=2", "a=1; b=2", MATCH_EXACT,  true },
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct header_match m = {.name = str_from(rows[i].name), .value = {.kind = rows[i].kind, .text = str_from(rows[i].want)}};
        struct world w;

        world_init(&w, "GET", "/");
        w.v.route_count = 1;
        http_add(&w.h, m.name, str_from(rows[i].first));
        http_add(&w.h, STR("other"), STR("z"));
        if (rows[i].second)
            http_add(&w.h, m.name, str_from(rows[i].second));
        w.routes[0].match.headers = &m;
        w.routes[0].match.header_count = 1;
        check_route(&w, rows[i].matches ? "zero" : NULL);
    }
}

TEST(a_tcp_route_is_chosen_by_the_original_address)
{
    struct cidr ten, any6;
    struct tcp_route routes[2] = {
        {.subnets = &ten,     .subnet_count = 1, .name = STR("ten")},
        {.name = STR("rest")}
    };
    struct listener l = {.tcp = routes, .tcp_count = 2};
    struct addr a;

    CHECK(cidr_parse(STR("10.0.0.0/8"), &ten));
    CHECK(cidr_parse(STR("fd00::/8"), &any6));
    CHECK(addr_parse(STR("10.1.2.3:80"), &a));
    CHECK_STR(route_tcp(&l, &a, STR_NONE)->name, "ten");
    CHECK(addr_parse(STR("11.1.2.3:80"), &a));
    CHECK_STR(route_tcp(&l, &a, STR_NONE)->name, "rest");
    routes[1].subnets = &any6;
    routes[1].subnet_count = 1;
    CHECK(route_tcp(&l, &a, STR_NONE) == NULL);
}

TEST(weights_share_the_traffic_exactly)
{
    const struct weighted_cluster c[] = {
        {.cluster = STR("v1"), .weight = 90},
        {.cluster = STR("v2"), .weight = 0},
        {.cluster = STR("v3"), .weight = 10}
    };
    size_t v1 = 0, v3 = 0;

    for (uint64_t r = 0; r < 1000; r++) {
        struct str name = route_choose(c, 3, 100, r)->cluster;

        v1 += str_eq(name, STR("v1"));
        v3 += str_eq(name, STR("v3"));
    }
    CHECK_INT(v1, 900);
    CHECK_INT(v3, 100);
    CHECK(!route_choose(NULL, 0, 0, 7));
}

TEST(the_default_policy_repeats_what_never_began_and_no_answer)
{
    struct retry_policy p = {
        .attempts = 2, .on = RETRY_CONNECT_FAILURE | RETRY_REFUSED_STREAM | RETRY_STATUS_CODES};
    struct arena a;
    struct http_head h;

    arena_init(&a);
    http_head_init(&h, &a, false);
    h.status = 503;
    CHECK(route_retry_wanted(&p, OUTCOME_CONNECT_FAILED, NULL, STR_NONE, false));
    CHECK(route_retry_wanted(&p, OUTCOME_UPSTREAM_REFUSED, NULL, STR_NONE, true));
    CHECK(!route_retry_wanted(&p, OUTCOME_UPSTREAM_CLOSED, NULL, STR_NONE, true));
    CHECK(!route_retry_wanted(&p, OUTCOME_TRY_TIMEOUT, NULL, STR_NONE, true));
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    CHECK(!route_retry_wanted(&p, OUTCOME_CLIENT_GONE, NULL, STR_NONE, true));
    CHECK(!route_retry_wanted(&p, OUTCOME_REQUEST_TIMEOUT, NULL, STR_NONE, true));
    arena_done(&a);
}

TEST(answers_are_repeated_by_class_code_and_grpc_status)
{
    static const uint16_t codes[] = {418};
    struct retry_policy p = {.attempts = 1, .on = RETRY_5XX};
    struct arena a;
    struct http_head h;

    arena_init(&a);
    http_head_init(&h, &a, false);
    h.status = 500;
    CHECK(route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    CHECK(route_retry_wanted(&p, OUTCOME_UPSTREAM_CLOSED, NULL, STR_NONE, true));
    p.on = RETRY_GATEWAY_ERROR;
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    h.status = 504;
    CHECK(route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    p = (struct retry_policy){.on = RETRY_STATUS_CODES, .codes = codes, .code_count = 1};
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    h.status = 418;
    CHECK(route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    http_add(&h, STR("x-envoy-ratelimited"), STR("true"));
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    http_remove(&h, STR("x-envoy-ratelimited"));
    h.status = 200;
    http_add(&h, STR("grpc-status"), STR("14"));
    p.on = RETRY_GRPC_CANCELLED;
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    p.on = RETRY_GRPC_UNAVAILABLE;
    CHECK(route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    arena_done(&a);
}

TEST(answers_are_repeated_by_headers_that_the_request_names)
{
    struct retry_policy p = {.attempts = 1, .on = RETRY_HEADERS};
    struct arena a;
    struct http_head h;

    arena_init(&a);
    http_head_init(&h, &a, false);
    h.status = 200;
    http_add(&h, STR("x-again"), STR("no")); /* the name counts, not what it says */
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR_NONE, true));
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR("x-other,x-agai,, x-again-not"), true));
    CHECK(route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR("x-again"), true));
    CHECK(route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR("x-other , X-Again "), true));
    CHECK(!route_retry_wanted(&p, OUTCOME_UPSTREAM_CLOSED, NULL, STR("x-again"), true));
    http_add(&h, STR("x-envoy-ratelimited"), STR("true"));
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR("x-again"), true));
    http_remove(&h, STR("x-envoy-ratelimited"));
    p.on = RETRY_5XX; /* named, but the rule does not look at names */
    CHECK(!route_retry_wanted(&p, OUTCOME_ANSWERED, &h, STR("x-again"), true));
    arena_done(&a);
}

TEST(the_wait_between_tries_grows_to_ten_times_its_base)
{
    struct retry_policy p = {.backoff_base_ms = 25};

    for (uint64_t r = 0; r < 2000; r++) {
        CHECK(route_backoff_ms(&p, 1, r) <= 25);
        CHECK(route_backoff_ms(&p, 2, r) <= 50);
        CHECK(route_backoff_ms(&p, 50, r) <= 250);
        CHECK(route_backoff_ms(&p, 1, r) >= 0);
    }
    CHECK_INT(route_backoff_ms(&p, 50, 250), 250);
    p.waits_base = true;
    for (uint64_t r = 0; r < 2000; r++) {
        for (unsigned retry = 1; retry < 7; retry++)
            assert_in_range(route_backoff_ms(&p, retry, r), 25, retry == 1 ? 37 : 250);
    }
}
