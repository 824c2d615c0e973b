/* Stories of requests that need a connection for themselves: logins that are bound to it, and
 * requests that are relayed as bytes. See world.h. The other application is the service other.test.
 */
#define WORLD_EXTENDS
#include "proxy/http/connection_login.h"
#include "test/world/party.h"

#define OTHER_CLUSTER "outbound|80||other.test"
#define LOGIN         "Authorization: NTLM TlRMTVNTUAAB\r\n"
#define CONNECT       "CONNECT far.test:443 HTTP/1.1\r\nHost: far.test:443\r\n\r\n"
#define RAW_PATH      "GET /caf\xc3\xa9 HTTP/1.1\r\nHost: svc.test\r\n\r\n"
#define TO_OTHER      "GET /other HTTP/1.1\r\nHost: other.test\r\n\r\n"

/* What the other application is besides its own service. */
static enum role { ALONE, INSTANCE, DESTINATION, MIRROR } role;

static void add_other_vhost(struct listener *l)
{
    struct route_table *t = l->http;
    struct vhost *own = t->vhosts[0], *other;

    listener_route(l, OTHER_CLUSTER);
    other = part_ref(l->http->vhosts[0]);
    other->domains[0] = STR("other.test");
    part_unref(l->http);
    l->http = t;
    t->vhosts = ARENA_ARRAY(&t->part.arena, 2, struct vhost *);
    t->vhosts[0] = own;
    t->vhosts[1] = other;
    t->vhost_count = 2;
}

static void extend(struct snapshot *s)
{
    static struct weighted_cluster both[] = {{.cluster = STR_INIT(CLUSTER), .weight = 1},
                                             {.cluster = STR_INIT(OTHER_CLUSTER), .weight = 1}};
    static struct route_mirror mirror = {.cluster = STR_INIT(OTHER_CLUSTER), .share = 1000000};
    struct listener *l = s->listeners[0];
    struct cluster *other;
    struct route *r;

    if (l->kind != LISTENER_OUTBOUND)
        return;
    other = cluster_part(OTHER_CLUSTER, CLUSTER_ENDPOINTS);
    cluster_endpoints(other, &telling->app_port[1], 1, NULL);
    snapshot_add_cluster(s, other);
    add_other_vhost(l);
    r = l->http->vhosts[0]->routes;
    if (role == INSTANCE) {
        part_unref(s->clusters[0]->endpoints);
        cluster_endpoints(s->clusters[0], telling->app_port, 2, NULL);
    } else if (role == DESTINATION) {
        r->clusters = both;
        r->cluster_count = r->weight_total = COUNT(both);
    } else if (role == MIRROR) {
        r->mirrors = &mirror;
        r->mirror_count = 1;
    }
}

static void begin(struct world *w, bool is_undeclared, enum role of_other)
{
    role = of_other;
    w->rules.is_undeclared = is_undeclared;
    w->rules.takes_any_host = true;
    apply_rules(w);
    role = ALONE;
}

static void ask_fields(struct end *caller, const char *method, const char *fields)
{
    char text[256];

    snprintf(text, sizeof(text), "%s / HTTP/1.1\r\nHost: svc.test\r\n%s\r\n", method, fields);
    say(caller, text);
}

/* Only a request that is served as HTTP has this field. */
static void serve(struct end *caller, struct end *app, int status)
{
    hear(app, "\r\nx-request-id: ");
    hear(app, "\r\n\r\n");
    answer_text(app, status, "text");
    hear_answer(caller, status, "text");
}

static struct end *log_in(struct end *caller)
{
    struct end *app;

    ask_fields(caller, "GET", LOGIN);
    app = meet(caller->w);
    serve(caller, app, 401);
    later(caller->w, CONNECTION_LOGIN_STAYS_MS);
    ask_fields(caller, "GET", LOGIN);
    serve(caller, app, 200);
    return app;
}

static void reach_other_service(struct end *caller)
{
    struct end *app = meet(caller->w);

    EXPECT(caller->w, strcmp(app->name, "the other application") == 0);
    serve(caller, app, 200);
}

/* ---- logins ---- */

static void a_login_has_its_own_connection(struct world *w, bool is_undeclared)
{
    struct end *user, *stranger, *own, *shared;

    begin(w, is_undeclared, ALONE);
    user = call(w);
    own = log_in(user);
    stranger = call(w);
    ask(stranger, "GET", "/");
    shared = meet(w);
    serve(stranger, shared, 401);
    say(user, TO_OTHER);
    reach_other_service(user);
    later(w, 5000);
    ask_fields(user, "POST", "Content-Length: 0\r\n");
    serve(user, own, 200);
    hang_up(user);
    hear_gone(own);
    EXPECT(w, own->at == own->in_n);
}

STORY(a_login_has_its_own_connection_at_a_declared_port, EVERYWHERE)
{
    a_login_has_its_own_connection(w, false);
}

STORY(a_login_has_its_own_connection_at_an_undeclared_port, EVERYWHERE)
{
    a_login_has_its_own_connection(w, true);
}

STORY(a_login_by_http2_has_its_own_connection, EVERYWHERE)
{
    struct party *user = party_call(w, true);
    struct end *own;

    party_head(
        user, 1, true,
        ":method: GET|:scheme: http|:path: /|:authority: svc.test|authorization: Negotiate YII=");
    own = meet(w);
    hear_request(own, "GET / ", "", 0);
    answer_text(own, 200, "");
    party_hear_answer(user, 1, 200, NULL, 0);
    (void)reach(call(w), "/stranger");
    hang_up(user->e);
    hear_gone(own);
}

STORY(logins_are_streams_of_one_connection_between_agents, IN_MUX)
{
    begin(w, true, ALONE);
    for (int i = 0; i < 3; i++)
        (void)log_in(call(w));
    EXPECT(w, RELAXED_GET(w->caller.worker->live.carriers) == 1);
}

static void a_login_stays(struct world *w, enum role of_other)
{
    struct end *user, *own;

    begin(w, true, of_other);
    user = call(w);
    own = log_in(user);
    for (int i = 0; i < 12; i++) {
        ask(user, "GET", "/");
        serve(user, own, 200);
    }
}

STORY(a_login_stays_at_its_instance, IN_PLAIN)
{
    a_login_stays(w, INSTANCE);
}

STORY(a_login_stays_at_its_destination_of_a_route, IN_PLAIN)
{
    a_login_stays(w, DESTINATION);
}

STORY(a_ticket_with_each_request_is_balanced_again, IN_PLAIN)
{
    struct end *user, *apps[2] = {0};

    begin(w, true, INSTANCE);
    user = call(w);
    apps[0] = log_in(user);
    for (int i = 0; i < 40 && !apps[1]; i++) {
        later(w, CONNECTION_LOGIN_STAYS_MS);
        ask_fields(user, "GET", LOGIN);
        (void)UNTIL(w, unmet(w) || apps[0]->in_n > apps[0]->at, PATIENCE, 1); /* looked at below */
        apps[1] = unmet(w) ? meet(w) : NULL;
        serve(user, apps[apps[1] != NULL], 200);
    }
    EXPECT(w, apps[1] && strcmp(apps[0]->name, apps[1]->name) != 0);
    for (int i = 0; i < 8; i++) {
        later(w, CONNECTION_LOGIN_STAYS_MS);
        ask_fields(user, "GET", i % 2 ? "" : LOGIN);
        (void)UNTIL(w, apps[0]->in_n > apps[0]->at || apps[1]->in_n > apps[1]->at, PATIENCE, 1);
        EXPECT(w, i % 2 == 0 || apps[1]->in_n > apps[1]->at);
        if (apps[0]->in_n > apps[0]->at) {
            struct end *last = apps[0];

            apps[0] = apps[1];
            apps[1] = last;
        }
        serve(user, apps[1], 200);
    }
}

STORY(a_login_leaves_an_instance_that_has_gone, IN_PLAIN)
{
    struct end *user;

    begin(w, true, ALONE);
    user = call(w);
    (void)log_in(user);
    w->rules.app = 1;
    apply_rules(w);
    EXPECT(w, strcmp(log_in(user)->name, "the other application") == 0);
}

STORY(a_deploy_waits_for_the_answer_to_a_challenge, IN_MTLS | IN_PAIR)
{
    struct side *n = w->has_host ? &w->host : &w->caller;
    struct end *user, *own;

    begin(w, true, ALONE);
    user = call(w);
    ask_fields(user, "GET", LOGIN);
    own = meet(w);
    serve(user, own, 401);
    for (int i = 0; i < 4; i++) {
        EXPECT(w, proxy_hold_port(n->proxy, n->inbound, false) > 0);
        later(w, 50);
    }
    ask_fields(user, "GET", LOGIN);
    serve(user, own, 200);
    EXPECT(w, UNTIL(w, proxy_hold_port(n->proxy, n->inbound, false) == 0, PATIENCE, 10));
    hear_gone(own);
}

STORY(a_mirrored_login_leaves_no_connection_in_the_pool, IN_PLAIN)
{
    begin(w, false, MIRROR);
    ask_fields(call(w), "GET", LOGIN);
    for (int i = 0; i < 2; i++) {
        struct end *app = meet(w);

        hear_request(app, "GET / ", "", 0);
        answer_text(app, 200, "");
        if (strcmp(app->name, "the other application") == 0)
            hear_gone(app);
    }
}

STORY(a_challenge_before_the_end_of_a_body_keeps_the_connection, EVERYWHERE)
{
    struct end *user, *own;
    char fields[128];

    begin(w, true, ALONE);
    user = call(w);
    snprintf(fields, sizeof(fields), LOGIN "Content-Length: %zu\r\n", w->bulk);
    ask_fields(user, "POST", fields);
    own = meet(w);
    serve(user, own, 401);
    say_bytes(user, bulk_text(w, w->bulk), w->bulk);
    ask_fields(user, "GET", LOGIN);
    hear_bytes(own, w->bulk);
    serve(user, own, 200);
}

/* ---- well-formed requests ---- */

STORY(requests_that_only_resemble_those_of_other_protocols_are_served, EVERYWHERE)
{
    static const char *const requests[] = {
        "PUT / HTTP/1.1\r\nHost: svc.test\r\nContent-Type: application/json\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: svc.test\r\nExpect: 100-continue\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: svc.test\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: svc.test\r\nConnection: upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n",
    };
    struct end *caller, *app = NULL;

    begin(w, true, ALONE);
    caller = call(w);
    for (size_t i = 0; i < COUNT(requests); i++) {
        say(caller, requests[i]);
        app = app ? app : meet(w);
        serve(caller, app, 200);
    }
}

STORY(a_forward_proxy_gets_the_url_of_another_service, EVERYWHERE)
{
    struct end *caller, *app;

    begin(w, true, ALONE);
    caller = call(w);
    say(caller, "GET http://other.test/a HTTP/1.1\r\nHost: other.test\r\n\r\n");
    app = meet(w);
    EXPECT(w, strcmp(app->name, "the application") == 0);
    hear(app, "GET http://other.test/a HTTP/1.1");
    serve(caller, app, 200);
    say(caller, TO_OTHER);
    reach_other_service(caller);
}

/* ---- relayed requests ---- */

static struct end *relay(struct end *caller, const char *request)
{
    struct end *app;

    say(caller, request);
    app = meet(caller->w);
    hear(app, request);
    return app;
}

STORY(the_request_after_a_relayed_one_is_routed, EVERYWHERE)
{
    static const char *const requests[] = {
        RAW_PATH, CONNECT, "PUT / HTTP/1.1\r\nHost: svc.test\r\nContent-Type: video/mp4\r\n\r\n"};

    begin(w, true, ALONE);
    for (size_t i = 0; i < COUNT(requests); i++) {
        struct end *caller = call(w), *app = relay(caller, requests[i]), *other;

        answer_text(app, 403, "no");
        hear_answer(caller, 403, "no");
        say(caller, "GET /other HTTP/1.1\r\nHost: other.test\r\n" LOGIN "\r\n");
        other = meet(w);
        serve(caller, other, 200);
        hear_gone(app);
        EXPECT(w, app->at == app->in_n);
    }
}

STORY(a_pipelined_request_waits_for_the_relayed_response, EVERYWHERE)
{
    struct end *caller, *app;

    begin(w, true, ALONE);
    caller = call(w);
    say(caller, RAW_PATH TO_OTHER);
    app = meet(w);
    hear(app, RAW_PATH);
    say(app, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n");
    later(w, 10);
    EXPECT(w, !unmet(w));
    say(app, "0\r\n\r\n");
    hear_answer(caller, 200, "ab");
    reach_other_service(caller);
    EXPECT(w, app->at == app->in_n);
}

STORY(a_malformed_request_for_another_service_is_refused, EVERYWHERE)
{
    struct end *caller;

    begin(w, true, ALONE);
    caller = call(w);
    say(caller, "GET /caf\xc3\xa9 HTTP/1.1\r\nHost: other.test\r\n\r\n");
    hear_answer(caller, 400, NULL);
    EXPECT(w, !unmet(w));
}

STORY(a_tunnel_after_a_login_carries_requests_unread, EVERYWHERE)
{
    struct end *caller, *app;

    begin(w, true, ALONE);
    caller = call(w);
    app = relay(caller, CONNECT);
    answer_text(app, 407, "who");
    hear_answer(caller, 407, "who");
    say(caller, CONNECT TO_OTHER);
    hear(app, CONNECT);
    answer_text(app, 200, "");
    hear(app, TO_OTHER);
    say(caller, TO_OTHER);
    end_saying(caller);
    hear(app, TO_OTHER);
    hear_end(app);
}
