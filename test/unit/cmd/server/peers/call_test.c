#include "cmd/server/peers/envelope.h"
#include "cmd/server/peers/peers.h"
#include "test/test.h"
#include "test/unit/fixtures/server_world.h"

/* A server with one route, which notes what it gets and answers as the test says. */
struct rig {
    struct world world;
    struct server_state state;
    struct peer_route route;
    struct buf ran, answered;
    unsigned refusals; /* so many calls are told "not the writer" */
    bool holds;
    unsigned gone;
    enum err_code last_error;
};

static void on_gone(struct peer_request *r)
{
    ((struct rig *)r->owner)->gone++;
}

static void on_request(struct peer_request *r)
{
    struct rig *t = r->owner;
    struct err err;

    if (t->refusals > 0) {
        t->refusals--;
        (void)err_set(&err, ERR_NOT_WRITER, "not the writer");
        peer_refuse(r, &err);
        return;
    }
    buf_add(&t->ran, r->body);
    if (t->holds)
        r->on_gone = on_gone;
    else
        peer_answer(r, r->body);
}

static void on_answer(void *arg, const struct peer_answer *answer)
{
    struct rig *t = arg;

    t->last_error = answer->err ? answer->err->code : ERR_NONE;
    buf_add(&t->answered, answer->err ? STR("!") : answer->body);
}

static void rig_open(struct rig *t)
{
    *t = (struct rig){
        .route = {.name = "echo", .run = on_request, .owner = t, .needs_writer = true}};
    t->world = world_open();
    t->state = (struct server_state){.loop = loop_new(&t->world.err),
                                     .store = t->world.store,
                                     .name = "control",
                                     .settings.advertise = "a:1, b:1"};
    t->state.peers = peers_new(&t->state);
    peers_add_route(t->state.peers, &t->route);
    buf_init(&t->ran, 100);
    buf_init(&t->answered, 100);
}

static void rig_close(struct rig *t)
{
    peers_free(t->state.peers);
    loop_free(t->state.loop);
    buf_done(&t->ran);
    buf_done(&t->answered);
    world_close(&t->world);
}

static void pass(struct rig *t, int64_t ms)
{
    loop_advance(t->state.loop, ms);
    for (int i = 0; i < 3; i++)
        loop_turn(t->state.loop, 0);
}

static struct peer_call *call(struct rig *t, const char *route, const char *body)
{
    return peers_call_writer(t->state.peers,
                             &(struct peer_question){.route = route, .body = str_from(body)},
                             on_answer, t);
}

TEST(calls_run_later_and_in_order)
{
    struct rig t;

    rig_open(&t);
    call(&t, "echo", "a");
    peers_cancel(call(&t, "echo", "b"));
    call(&t, "echo", "c");
    CHECK_INT(t.ran.n, 0);
    pass(&t, 0);
    CHECK_STR(buf_str(&t.answered), "ac");
    rig_close(&t);
}

TEST(a_call_that_met_no_writer_is_repeated_and_not_overtaken)
{
    struct rig t;

    rig_open(&t);
    t.refusals = 1;
    call(&t, "echo", "a");
    call(&t, "echo", "b");
    pass(&t, 0);
    pass(&t, 1000);
    call(&t, "echo", "c");
    pass(&t, 0);
    CHECK_STR(buf_str(&t.ran), "abc");
    CHECK_STR(buf_str(&t.answered), "abc");
    rig_close(&t);
}

TEST(a_call_that_was_never_sent_fails_for_certain)
{
    struct rig t;

    rig_open(&t);
    store_set_role(t.state.store, false, false);
    call(&t, "echo", "a");
    pass(&t, PEERS_WRITER_MS - 1000);
    CHECK_INT(t.answered.n, 0);
    pass(&t, PEERS_WRITE_MS);
    CHECK_INT(t.last_error, ERR_IO);
    CHECK_INT(t.ran.n, 0);
    rig_close(&t);
}

TEST(a_call_that_ran_and_got_no_answer_is_unknown_and_is_not_repeated)
{
    struct rig t;

    rig_open(&t);
    t.holds = true;
    call(&t, "echo", "a");
    pass(&t, 0);
    pass(&t, PEERS_WRITE_MS + 1000);
    CHECK_INT(t.last_error, ERR_UNKNOWN);
    CHECK_INT(t.gone, 1);
    CHECK_STR(buf_str(&t.ran), "a");
    rig_close(&t);
}

TEST(a_route_of_a_later_release_is_an_error)
{
    struct rig t;

    rig_open(&t);
    call(&t, "later", "a");
    pass(&t, 0);
    CHECK_INT(t.last_error, ERR_IO);
    rig_close(&t);
}

TEST(an_error_keeps_its_cause_between_servers)
{
    struct err sent, got;
    struct envelope e;
    struct arena a;
    struct buf b;
    struct json_writer w = envelope_begin(&b, 1000);

    arena_init(&a);
    (void)err_set(&sent, ERR_UNKNOWN, "any text");
    (void)err_because(&sent, CAUSE_NOT_COPIED);
    envelope_write_error(&w, &sent);
    envelope_end(&w, STR_NONE);
    CHECK_INT(envelope_read(buf_str(&b), &a, &e, &got), 0);
    CHECK(envelope_read_error(&e, &got) && got.cause == CAUSE_NOT_COPIED);
    CHECK_INT(envelope_read(STR("{\"error\":\"io\",\"code\":\"later\"}\n"), &a, &e, &got), 0);
    CHECK(envelope_read_error(&e, &got) && got.code == ERR_IO && got.cause == CAUSE_NONE);
    buf_done(&b);
    arena_done(&a);
}
