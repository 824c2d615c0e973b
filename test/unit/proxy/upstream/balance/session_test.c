/* Sessions at a gateway while instances come and go. */
#include "test/unit/fixtures/gateway_world.h"

#define SESSIONS 24
#define RULE(spec)                                                                                 \
    DOCUMENT("networking.istio.io", "DestinationRule", "web", "{host: web, " spec "}")
#define HASHED                                                                                     \
    ALL_TO_WEB RULE(                                                                               \
        "trafficPolicy: {loadBalancer: {consistentHash: {httpCookie: {name: s, ttl: 0s}}}}")

struct browser {
    char field[128]; /* that it sends */
    int instance;    /* that answered last */
};

static struct gateway_world g;
static struct browser browsers[SESSIONS];

/* Returns true if another instance has answered than before. */
static bool visit(struct browser *b)
{
    const int before = b->instance;
    const char *told;

    CHECK_INT(gateway_get(&g, "/status/200", b->field), 200);
    b->instance = g.reply.body[0] - '0';
    told = field_in(g.reply.text, g.session_header ? g.session_header : "set-cookie");
    if (strcmp(told, "-") == 0)
        CHECK_INT(b->instance, before);
    else
        snprintf(b->field, sizeof(b->field), "%s: %.*s\r\n",
                 g.session_header ? g.session_header : "cookie", (int)strcspn(told, ";"), told);
    return b->instance != before;
}

static int count_moves(void)
{
    int moves = 0;

    for (int i = 0; i < SESSIONS; i++)
        moves += visit(&browsers[i]);
    return moves;
}

static int count_at(int instance)
{
    int count = 0;

    for (int i = 0; i < SESSIONS; i++)
        count += browsers[i].instance == instance;
    return count;
}

/* Begin the sessions, with some at each of the instances 0 and 1. */
static void begin_sessions(const char *documents)
{
    g.registered = BIT(0) | BIT(1);
    gateway_apply(&g, documents);
    for (int i = 0; i < SESSIONS; i++) {
        browsers[i].instance = -1;
        for (int tries = 0; browsers[i].instance != i % 2; tries++) {
            CHECK(tries < 200);
            browsers[i] = (struct browser){.instance = -1};
            visit(&browsers[i]);
        }
    }
}

static void check_that_sessions_stay(const char *documents)
{
    begin_sessions(documents);
    g.registered |= BIT(2);
    gateway_apply(&g, documents);
    CHECK_INT(count_moves(), 0);
    g.registered &= ~BIT(1);
    gateway_apply(&g, documents);
    CHECK_INT(count_moves(), SESSIONS / 2);
    CHECK_INT(count_at(1), 0);
    g.registered |= BIT(1);
    gateway_apply(&g, documents);
    CHECK_INT(count_moves(), 0);
}

TEST(a_cookie_keeps_a_session_while_its_instance_serves)
{
    gateway_start(&g, ORIGIN_HTTP);
    g.session_cookie = "s";
    check_that_sessions_stay(ALL_TO_WEB);
    gateway_stop(&g);
}

TEST(a_header_does_the_same)
{
    gateway_start(&g, ORIGIN_HTTP);
    g.session_header = "X-Session";
    check_that_sessions_stay(ALL_TO_WEB);
    gateway_stop(&g);
}

TEST(the_cookie_of_a_hash_does_the_same)
{
    gateway_start(&g, ORIGIN_HTTP);
    check_that_sessions_stay(HASHED);
    CHECK_INT(gateway_get(&g, "/", "cookie: s=of-the-application\r\n"), 200);
    CHECK_TEXT(field_in(g.reply.text, "set-cookie"), "-");
    gateway_stop(&g);
}

TEST(a_session_stays_in_its_subset_of_a_weighted_route)
{
    gateway_start(&g, ORIGIN_HTTP);
    g.session_cookie = "s";
    begin_sessions(ROUTES("{route: [{destination: {host: web, subset: a}, weight: 50}, "
                          "{destination: {host: web, subset: b}, weight: 50}]}")
                       RULE("subsets: [{name: a, labels: {number: n0}}, {name: b, labels: "
                            "{number: n1}}]"));
    CHECK_INT(count_moves(), 0);
    gateway_stop(&g);
}

TEST(a_session_leaves_an_instance_that_refuses_connections)
{
    gateway_start(&g, ORIGIN_HTTP);
    g.session_cookie = "s";
    begin_sessions(ALL_TO_WEB);
    origin_stop(&g.instances[1]);
    CHECK_INT(count_moves(), SESSIONS / 2);
    CHECK_INT(count_moves(), 0);
    origin_start(&g.instances[1], "1", ORIGIN_HTTP);
    gateway_stop(&g);
}

TEST(a_cookie_that_names_no_instance_is_replaced)
{
    static const char *const cookies[] = {"cookie: s=0123456789abcdef\r\n", "cookie: s=\r\n",
                                          "cookie: s=127.0.0.1:22\r\n"};

    gateway_start(&g, ORIGIN_HTTP);
    g.session_cookie = "s";
    gateway_apply(&g, ALL_TO_WEB);
    for (size_t i = 0; i < COUNT(cookies); i++) {
        CHECK_INT(gateway_get(&g, "/", cookies[i]), 200);
        CHECK(strstr(field_in(g.reply.text, "set-cookie"), "; Path=/; HttpOnly"));
    }
    gateway_stop(&g);
}
