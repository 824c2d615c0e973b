/* Stories of ordinary traffic: many small calls, and nothing goes wrong. See world.h and party.h.
 * The packages are optimized for what these stories do (the Makefile's `profile`). */
#define WORLD_EXTENDS
#include "test/world/party.h"

#define GRPC_CALL                                                                                  \
    ":method: POST|:scheme: http|:path: /shop.Cart/Add|:authority: svc.test|"                      \
    "content-type: application/grpc|te: trailers|grpc-timeout: 30S|user-agent: grpc-go/1.64.0"
#define GRPC_MESSAGE "\0\0\0\0\5hello"
#define LONG_BYTES   20000u

/* The other files have the other modes, in which so many calls would take long. */
__attribute__((constructor)) static void tell_plainly(void)
{
    setenv("WEFT_MODE", "as it is", 0);
}

/* Admit the callers of one namespace, for requests and for connections. */
static void add_policy(struct listener *l)
{
    static struct pattern name = {.kind = PATTERN_EXACT, .text = STR_INIT("default")};
    static struct condition condition = {
        .attribute.id = ATTRIBUTE_PEER_NAMESPACE, .one_of = &name, .one_of_count = 1};
    static struct clause clause = {&condition, 1};
    static struct clause_group group = {&clause, 1};
    static struct authorization_rule rule = {STR_INIT("members"), &group, 1};

    l->policy_count = 2;
    l->policies = ARENA_ARRAY(&l->part.arena, l->policy_count, struct policy_set);
    for (size_t i = 0; i < l->policy_count; i++)
        l->policies[i] = (struct policy_set){
            .action = POLICY_ALLOW, .is_tcp = i == 1, .rules = &rule, .rule_count = 1};
}

/* What most hosts have beyond the rules of other stories. */
static void extend(struct snapshot *s)
{
    static const struct peer_labels labels = {
        .workload = STR_INIT("shop"), .app = STR_INIT("shop"), .version = STR_INIT("v1")};

    s->own_labels = ARENA_ARRAY(&s->arena, s->listener_count, struct own_labels);
    for (size_t i = 0; i < s->listener_count; i++) {
        struct listener *l = s->listeners[i];

        s->own_labels[s->own_label_count++] =
            (struct own_labels){l->identity, peer_labels_format(&labels, &s->arena)};
        if (l->kind == LISTENER_INBOUND)
            add_policy(l);
    }
}

/* Returns the length of the nth body: most are short. */
static size_t body_bytes(unsigned n)
{
    return n % 16 == 15 ? LONG_BYTES : 100 + n % 16 * 150;
}

static void calls_share_a_connection(struct world *w, bool caller2, bool app2)
{
    const char *text = bulk_text(w, LONG_BYTES);
    struct party *caller, *app = NULL;

    app_speaks(w, app2);
    use_up_renewals(w);
    caller = party_call(w, caller2);
    for (unsigned i = 0; i < 96; i++) {
        const char *method = i % 4 == 1 ? "POST" : "GET";
        size_t asked = i % 4 == 1 ? body_bytes(i) : 0;

        party_ask(caller, method, "/orders/1234/items?page=2", text, asked);
        if (!app)
            app = party_meet(w, app2);
        party_hear_request(app, method, "/orders/1234/items?page=2", text, asked);
        party_answer(app, app->id, 200, text, body_bytes(i));
        party_hear_answer(caller, caller->id, 200, text, body_bytes(i));
    }
}
PAIRINGS(calls_share_a_connection, EVERYWHERE)

STORY(each_call_has_a_connection_of_its_own, EVERYWHERE)
{
    struct end *app = NULL;

    for (unsigned i = 0; i < 48; i++) {
        struct end *caller = call(w);

        say(caller, "GET /health HTTP/1.1\r\nHost: svc.test\r\nUser-Agent: curl/8.5.0\r\n"
                    "Accept: */*\r\n");
        say(caller, i % 2 ? "Connection: close\r\n\r\n" : "\r\n");
        if (!app)
            app = meet(w);
        hear_request(app, "GET /health ", "", 0);
        say(app, "HTTP/1.1 200 OK\r\nServer: app\r\nDate: Mon, 01 Jan 2024 00:00:00 GMT\r\n"
                 "Content-Type: text/plain\r\nContent-Length: 2\r\n\r\nok");
        hear_answer(caller, 200, "ok");
        hang_up(caller);
    }
}

STORY(unary_calls_of_grpc_share_a_connection, EVERYWHERE)
{
    const size_t n = sizeof(GRPC_MESSAGE) - 1;
    struct party *caller, *app = NULL;

    app_speaks(w, true);
    caller = party_call(w, true);
    for (uint32_t id = 1; id < 2 * 96; id += 2) {
        party_head(caller, id, false, GRPC_CALL);
        party_data(caller, id, GRPC_MESSAGE, n, true);
        if (!app)
            app = party_meet(w, true);
        party_hear_request(app, "POST", "/shop.Cart/Add", GRPC_MESSAGE, n);
        party_head(app, id, false, ":status: 200|content-type: application/grpc");
        party_data(app, id, GRPC_MESSAGE, n, false);
        party_head(app, id, true, "grpc-status: 0");
        party_hear_answer(caller, id, 200, GRPC_MESSAGE, n);
        EXPECT(w, strcmp(expect_frame(caller, H2_HEADERS, id, 1)->fields, "grpc-status: 0") == 0);
    }
}

STORY(queries_pass_through_tunnels, EVERYWHERE | AS_TCP)
{
    const char *text = bulk_text(w, LONG_BYTES);

    for (unsigned i = 0; i < 16; i++) {
        struct end *caller = call(w), *app = meet(w);

        for (unsigned k = 0; k < 16; k++) {
            say(caller, "SELECT 1;");
            hear(app, "SELECT 1;");
            say_bytes(app, text, body_bytes(k));
            hear_bytes(caller, body_bytes(k));
        }
        end_saying(caller);
        hear_end(app);
        hang_up(app);
        hear_end(caller);
        hang_up(caller);
    }
}

STORY(short_sessions_overlap, EVERYWHERE | AS_TCP)
{
    for (unsigned round = 0; round < 4; round++) {
        struct end *callers[8], *apps[COUNT(callers)];

        for (size_t i = 0; i < COUNT(callers); i++) {
            callers[i] = call(w);
            say(callers[i], "GET key\r\n");
        }
        for (size_t i = 0; i < COUNT(apps); i++) {
            apps[i] = meet(w);
            hear(apps[i], "GET key\r\n");
            say(apps[i], "+value\r\n");
        }
        for (size_t i = 0; i < COUNT(callers); i++) {
            hear(callers[i], "+value\r\n");
            hang_up(callers[i]);
        }
        for (size_t i = 0; i < COUNT(apps); i++) {
            hear_end(apps[i]);
            hang_up(apps[i]);
        }
    }
}
