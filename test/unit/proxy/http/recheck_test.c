/* Policies and authorizers in a running proxy: what is open when the rules change, and what
 * failOpen lets pass. */
#include "test/unit/fixtures/mesh_world.h"

#include "mesh/snapshot/authorizer.h"

#define AUTHORIZER "outbound|81||authorizer.test"
#define UPGRADE                                                                                    \
    "GET /chat HTTP/1.1\r\nHost: svc.test\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"

struct place {
    struct proxy_node n;
    struct origin app, authorizer;
    enum app_protocol protocol;
};

static struct snapshot *no_rules(const struct place *p)
{
    return inbound_snapshot(&p->n, p->app.port, MTLS_PERMISSIVE, p->protocol);
}

static void start(struct place *p, enum origin_mode mode, enum app_protocol protocol)
{
    p->protocol = protocol;
    origin_start(&p->app, "app", mode);
    origin_start(&p->authorizer, "authorizer", ORIGIN_HTTP);
    node_start(&p->n, 1, 0, NULL, NULL);
    node_apply(&p->n, no_rules(p));
}

static void stop(struct place *p)
{
    atomic_store(&p->app.released, true);
    atomic_store(&p->authorizer.released, true);
    CHECK(node_is_quiet(&p->n));
    node_stop(&p->n);
    origin_stop(&p->app);
    origin_stop(&p->authorizer);
}

/* Sets for requests and for connections, with one rule: for `path`, or for everything if NULL. */
static struct policy_set *make_sets(struct arena *a, enum policy_action action, const char *path)
{
    struct policy_set *sets = ARENA_ARRAY(a, 2, struct policy_set);
    struct authorization_rule *rule = ARENA_NEW(a, struct authorization_rule);
    struct condition *c = ARENA_NEW(a, struct condition);

    rule->name = STR("rule");
    if (path) {
        *c = (struct condition){.attribute.id = ATTRIBUTE_REQUEST_URL_PATH, .one_of_count = 1};
        c->one_of = ARENA_NEW(a, struct pattern);
        *c->one_of = (struct pattern){.kind = PATTERN_EXACT, .text = str_from(path)};
        rule->groups = ARENA_NEW(a, struct clause_group);
        *rule->groups = (struct clause_group){ARENA_NEW(a, struct clause), 1};
        *rule->groups->clauses = (struct clause){c, 1};
        rule->group_count = 1;
    }
    for (size_t i = 0; i < 2; i++)
        sets[i] =
            (struct policy_set){.action = action, .is_tcp = i == 1, .rules = rule, .rule_count = 1};
    return sets;
}

static struct snapshot *with_deny(struct snapshot *s, const char *path)
{
    struct listener *l = s->listeners[0];

    l->policies = make_sets(&l->part.arena, POLICY_DENY, path);
    l->policy_count = 2;
    return s;
}

/* The path prefix tells the authorizer, an origin, how to respond. */
static struct snapshot *with_authorizer(const struct place *p, const char *name, const char *prefix)
{
    struct snapshot *s = no_rules(p);
    struct listener *l = s->listeners[0];
    struct cluster *c = cluster_part(AUTHORIZER, CLUSTER_LOCAL);

    c->local = loopback(p->authorizer.port);
    snapshot_add_cluster(s, c);
    l->authorizers = ARENA_NEW(&l->part.arena, struct authorizer);
    *l->authorizers = (struct authorizer){.name = str_from(name),
                                          .rules = make_sets(&l->part.arena, POLICY_CUSTOM, NULL),
                                          .rule_count = 2,
                                          .protocol = AUTHORIZER_HTTP,
                                          .cluster = STR(AUTHORIZER),
                                          .timeout_ms = PATIENCE_MS,
                                          .error_status = 403,
                                          .path_prefix = str_from(prefix)};
    l->authorizer_count = 1;
    return s;
}

static struct snapshot *failing_open(struct snapshot *s)
{
    s->listeners[0]->authorizers->fails_open = true;
    return s;
}

static bool echoes(int fd)
{
    char text[4];

    return put_all(fd, "ping", 4) && recv(fd, text, 4, MSG_WAITALL) == 4;
}

static bool is_closed(int fd)
{
    char byte;
    ssize_t n = recv(fd, &byte, 1, 0);

    return n == 0 || (n < 0 && errno == ECONNRESET);
}

static int open_websocket(const struct place *p)
{
    char head[1024] = "";
    int fd = dial(p->n.inbound);

    CHECK(put_all(fd, UPGRADE, strlen(UPGRADE)));
    for (size_t n = 0; !strstr(head, "\r\n\r\n"); n++)
        CHECK(n + 1 < sizeof(head) && recv(fd, head + n, 1, 0) == 1);
    CHECK(strstr(head, " 101 ") && echoes(fd));
    return fd;
}

static int send_get(const struct place *p, const char *path)
{
    char text[128];
    int fd = dial(p->n.inbound);

    CHECK(
        put_all(fd, text,
                (size_t)snprintf(text, sizeof(text), "GET %s HTTP/1.1\r\nHost: a\r\n\r\n", path)));
    return fd;
}

/* Closes the connection. */
static int read_status(int fd)
{
    struct message m;
    int status = call(fd, "", 0, &m);

    message_free(&m);
    close(fd);
    return status;
}

static void await_checks(struct place *p, int count)
{
    for (int i = 0; i < PATIENCE_MS / 2 && atomic_load(&p->authorizer.requests) < count; i++)
        nap_ms(2);
    CHECK_INT(atomic_load(&p->authorizer.requests), count);
}

TEST(a_websocket_ends_when_it_is_denied_and_only_then)
{
    char log[4096];
    struct place p;
    int fd;

    start(&p, ORIGIN_UPGRADE, APP_HTTP);
    fd = open_websocket(&p);
    node_apply(&p.n, with_deny(no_rules(&p), "/other"));
    CHECK(echoes(fd));
    node_apply(&p.n, with_deny(no_rules(&p), "/chat"));
    CHECK(is_closed(fd));
    CHECK(node_logs(&p.n, log, sizeof(log), "rbac_access_denied_matched_policy[rule]"));
    close(fd);
    stop(&p);
}

TEST(a_request_that_awaits_its_response_gets_403)
{
    struct place p;
    int denied, allowed;

    start(&p, ORIGIN_HTTP, APP_HTTP);
    denied = send_get(&p, "/hold/a");
    allowed = send_get(&p, "/hold/b");
    origin_holds(&p.app, 2);
    node_apply(&p.n, with_deny(no_rules(&p), "/hold/a"));
    CHECK_INT(read_status(denied), 403);
    atomic_store(&p.app.released, true);
    CHECK_INT(read_status(allowed), 200);
    stop(&p);
}

TEST(a_denial_reaches_a_request_that_waits_for_its_authorizer)
{
    struct place p;
    int fd;

    start(&p, ORIGIN_HTTP, APP_HTTP);
    node_apply(&p.n, with_authorizer(&p, "one", "/hold"));
    fd = send_get(&p, "/a");
    origin_holds(&p.authorizer, 1);
    node_apply(&p.n, with_deny(with_authorizer(&p, "one", "/hold"), "/a"));
    CHECK_INT(read_status(send_get(&p, "/%00")), 400); /* the worker has the snapshot */
    atomic_store(&p.authorizer.released, true);
    CHECK_INT(read_status(fd), 403);
    CHECK_INT(atomic_load(&p.app.requests), 0);
    stop(&p);
}

/* The client finishes protocol detection only after the rules have changed. */
static void check_late_connection(bool is_strict)
{
    struct snapshot *s;
    struct place p;
    int fd;

    start(&p, ORIGIN_ECHO, APP_SNIFF);
    s = no_rules(&p);
    s->detection_ms = PATIENCE_MS;
    node_apply(&p.n, s);
    fd = dial(p.n.inbound);
    CHECK(put_all(fd, "G", 1) && node_shows(&p.n, "weft_connections", 1));
    s = is_strict ? inbound_snapshot(&p.n, p.app.port, MTLS_STRICT, APP_SNIFF)
                  : with_deny(no_rules(&p), NULL);
    node_apply(&p.n, s);
    put_all(fd, "\x01\x02\x03\n", 4);
    CHECK(is_closed(fd));
    close(fd);
    stop(&p);
}

TEST(new_rules_reach_a_connection_whose_protocol_is_still_unknown)
{
    check_late_connection(false);
    check_late_connection(true);
}

static struct snapshot *moved(const struct place *p, enum mtls_mode mtls)
{
    struct snapshot *s = inbound_snapshot(&p->n, p->app.port, mtls, p->protocol);

    s->listeners[0]->at.port ^= 1;
    return s;
}

TEST(a_connection_at_a_former_port_obeys_the_rules_of_the_new_one)
{
    for (int is_strict = 0; is_strict < 2; is_strict++) {
        struct place p;
        int fd;

        start(&p, ORIGIN_ECHO, APP_TCP);
        fd = dial(p.n.inbound);
        CHECK(echoes(fd));
        node_apply(&p.n, moved(&p, MTLS_PERMISSIVE));
        CHECK(echoes(fd));
        node_apply(&p.n, is_strict ? moved(&p, MTLS_STRICT)
                                   : with_deny(moved(&p, MTLS_PERMISSIVE), NULL));
        CHECK(is_closed(fd));
        close(fd);
        stop(&p);
    }
}

TEST(each_new_provider_is_asked_once_about_an_open_request)
{
    char log[4096];
    struct place p;
    int fd;

    start(&p, ORIGIN_UPGRADE, APP_HTTP);
    node_apply(&p.n, with_authorizer(&p, "one", "/status/200"));
    fd = open_websocket(&p);
    node_apply(&p.n, with_authorizer(&p, "one", "/status/401"));
    CHECK(echoes(fd));
    node_apply(&p.n, with_authorizer(&p, "two", "/status/200"));
    await_checks(&p, 2);
    CHECK(node_shows(&p.n, "weft_attempts", 1) && echoes(fd));
    node_apply(&p.n, with_authorizer(&p, "two", "/status/401"));
    CHECK(echoes(fd));
    node_apply(&p.n, with_authorizer(&p, "three", "/status/401"));
    CHECK(is_closed(fd));
    await_checks(&p, 3);
    CHECK(node_logs(&p.n, log, sizeof(log), " UAEX ext_authz_denied "));
    close(fd);
    stop(&p);
}

TEST(a_new_custom_policy_reaches_an_open_tunnel)
{
    struct place p;
    int fd;

    start(&p, ORIGIN_ECHO, APP_TCP);
    fd = dial(p.n.inbound);
    CHECK(echoes(fd));
    node_apply(&p.n, with_authorizer(&p, "one", "")); /* HTTP providers refuse connections */
    CHECK(is_closed(fd));
    close(fd);
    stop(&p);
}

TEST(a_request_that_fails_open_is_flagged)
{
    char log[4096];
    struct place p;

    start(&p, ORIGIN_HTTP, APP_HTTP);
    node_apply(&p.n, failing_open(with_authorizer(&p, "one", "/status/500")));
    CHECK_INT(read_status(send_get(&p, "/")), 200);
    CHECK(node_logs(&p.n, log, sizeof(log), " 200 FO via_upstream "));
    stop(&p);
}

TEST(a_limit_of_the_proxy_does_not_fail_open)
{
    struct snapshot *s;
    struct place p;
    int fd;

    start(&p, ORIGIN_HTTP, APP_HTTP);
    s = failing_open(with_authorizer(&p, "one", "/hold"));
    s->clusters[1]->limits.requests = 1;
    node_apply(&p.n, s);
    fd = send_get(&p, "/");
    origin_holds(&p.authorizer, 1);
    CHECK_INT(read_status(send_get(&p, "/")), 403);
    atomic_store(&p.authorizer.released, true);
    CHECK_INT(read_status(fd), 200);
    s = failing_open(with_authorizer(&p, "one", ""));
    s->listeners[0]->authorizers->cluster = STR("missing");
    node_apply(&p.n, s);
    CHECK_INT(read_status(send_get(&p, "/")), 403);
    stop(&p);
}
