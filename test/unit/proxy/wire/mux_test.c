/* Streams of a multiplexed connection, over TLS on sockets. */
#include "test/test.h"
#include "test/wire.h"

#include <sys/socket.h>

#include "mesh/base/random.h"
#include "mesh/os/problems.h"
#include "proxy/wire/budget.h"
#include "proxy/wire/mux.h"
#include "proxy/wire/silence.h"
#include "proxy/wire/tls.h"
#include "test/unit/fixtures/pki_world.h"

#define ENDS 300u

/* Sends the bytes of a pattern, and checks that it receives them. */
struct end {
    struct task task;
    struct io io;
    size_t to_send, sent, received;
    bool is_open, shuts, is_deaf, ended, failed;
};

static struct {
    struct loop *loop;
    struct pki_world pki;
    struct creds *creds;
    struct tls_context *client_tls, *server_tls;
    struct task task; /* of connections that have no other owner */
    struct mux *client, *server, *joining;
    struct end near[ENDS], far[ENDS];
    size_t opened, accepted;
    bool refuses;
    uint32_t bulk_id;
} w;

static const struct mux_name name = {{1, 2, 3}};

static char pattern(size_t at)
{
    return (char)(at * 7 % 251);
}

static void end_read(struct end *e)
{
    enum io_step step = IO_OK;

    io_want_read(&e->io, !e->is_deaf);
    while (!e->is_deaf && step == IO_OK) {
        struct bytes in = {0};
        char flat[30000];
        size_t n;

        step = io_read(&e->io, &in, sizeof(flat), &n);
        bytes_copy_out(&in, 0, flat, n);
        bytes_done(&in);
        for (size_t i = 0; i < n; i++)
            assert_true(flat[i] == pattern(e->received++));
        e->ended |= step == IO_EOF;
        e->failed |= step == IO_FAILED;
    }
}

static void end_run(struct task *t, unsigned notes)
{
    struct end *e = CONTAINER(t, struct end, task);

    (void)notes; /* look at everything */
    end_read(e);
    while (e->sent < e->to_send && io_pending(&e->io) < LIMIT_STREAM_HIGH && !e->failed) {
        char block[20000];
        size_t n = MIN(sizeof(block), e->to_send - e->sent);

        for (size_t i = 0; i < n; i++)
            block[i] = pattern(e->sent++);
        e->failed |= io_write_str(&e->io, (struct str){block, n}) != IO_OK;
    }
    if (e->shuts && e->sent == e->to_send)
        io_shutdown(&e->io);
}

static struct end *end_new(struct end *e)
{
    *e = (struct end){.is_open = true};
    task_init(&e->task, w.loop, end_run);
    return e;
}

static void end_close(struct end *e)
{
    if (!e->is_open)
        return;
    e->is_open = false;
    io_close(&e->io);
    task_forget(&e->task);
}

static void say(struct end *e, size_t n, bool shuts)
{
    e->to_send += n;
    e->shuts = shuts;
    task_wake(&e->task, IO_NOTE_WRITE);
}

static void on_open(void *owner, uint32_t id)
{
    struct end *e = w.refuses ? NULL : end_new(&w.far[w.accepted++]);

    (void)owner;
    if (e)
        mux_accept(w.server, id, &e->io, &e->task, 0);
}

static void on_join(void *owner, struct mux_socket socket, const struct mux_name *of, uint32_t id)
{
    (void)owner;
    assert_memory_equal(of, &name, sizeof(name));
    mux_adopt(w.server, id, socket);
}

static void on_traffic(void *owner, struct mux_traffic traffic)
{
    (void)owner;
    if (traffic.is_bulk)
        w.bulk_id = traffic.id;
}

static void on_change(void *owner)
{
    (void)owner;
}

static void ignore(struct task *t, unsigned notes)
{
    (void)t, (void)notes;
}

static const struct mux_ops ops = {
    .on_open = on_open, .on_join = on_join, .on_traffic = on_traffic, .on_change = on_change};

#define AWAIT(condition)                                                                           \
    do {                                                                                           \
        for (int turn = 0; turn < 20000 && !(condition); turn++)                                   \
            loop_turn(w.loop, 0);                                                                  \
        assert_true(condition);                                                                    \
    } while (0)

/* Returns the server's side, and leaves the client's in `near`. */
static struct mux *connect_to_server(struct io *near)
{
    struct bytes first = {0};
    struct err err;
    struct io far;
    int fds[2];

    CHECK_INT(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, fds), 0);
    io_init(near, &w.task, 0, fds[0]);
    io_init(&far, &w.task, 0, fds[1]);
    io_start_tls(near, tls_new(w.client_tls, STR(""), STR(""), &err), NULL);
    io_start_tls(&far, tls_new(w.server_tls, STR(""), STR(""), &err), NULL);
    for (int i = 0; i < 10 && !tls_is_established(far.tls); i++) {
        CHECK(io_handshake(near) != IO_FAILED);
        CHECK(io_handshake(&far) != IO_FAILED);
    }
    CHECK_INT(io_handshake(near), IO_OK);
    return mux_server_new(&far, &first, &name, &ops, NULL);
}

static void begin(void)
{
    struct tls_options o = {.peer = TLS_PEER_REQUIRED, .min_version = 13, .max_version = 13};
    struct err err;
    struct io near;

    memset(&w, 0, sizeof(w));
    w.loop = loop_new(&err);
    task_init(&w.task, w.loop, ignore);
    pki_world_init(&w.pki, "cluster.local");
    w.creds = pki_world_creds(&w.pki, WEB_URI, w.pki.now_ms);
    w.client_tls = tls_client_context(w.creds, &o, &err);
    w.server_tls = tls_server_context(w.creds, NULL, &o, &err);
    w.server = connect_to_server(&near);
    w.client = mux_client_new(&near, &ops, NULL);
}

static void finish(void)
{
    CHECK(!w.client || !mux_fault(w.client));
    CHECK(!w.server || !mux_fault(w.server));
    for (size_t i = 0; i < ENDS; i++) {
        end_close(&w.near[i]);
        end_close(&w.far[i]);
    }
    mux_close(w.client);
    mux_close(w.server);
    mux_close(w.joining);
    task_forget(&w.task);
    turns(w.loop, 3);
    CHECK_INT(loop_timers(w.loop), 0);
    loop_free(w.loop);
    tls_context_unref(w.client_tls);
    tls_context_unref(w.server_tls);
    creds_unref(w.creds);
    pki_world_done(&w.pki);
    CHECK_INT(bytes_pool_live(), 0);
}

static struct end *start_stream(void)
{
    struct end *e = end_new(&w.near[w.opened++]);

    mux_open(w.client, &e->io, &e->task, 0);
    return e;
}

/* Its other end is w.far[] at the same index. */
static struct end *open_stream(void)
{
    struct end *e = start_stream();

    AWAIT(io_connected(&e->io) == IO_OK);
    return e;
}

TEST(each_direction_of_a_stream_ends_by_itself)
{
    struct end *near, *far = &w.far[0];

    begin();
    near = open_stream();
    say(near, 5, true);
    AWAIT(far->ended && io_is_shut(&near->io));
    CHECK_INT(far->received, 5);
    say(far, 3 * MUX_WINDOW, true);
    AWAIT(near->ended);
    CHECK_INT(near->received, 3 * MUX_WINDOW);
    CHECK(!near->failed && !far->failed && mux_is_empty(w.client) && mux_is_empty(w.server));
    finish();
}

TEST(the_client_learns_the_number_of_workers)
{
    begin();
    mux_set_workers(w.server, 8);
    CHECK_INT(mux_workers(w.client), 0);
    open_stream();
    CHECK_INT(mux_workers(w.client), 8);
    finish();
}

TEST(a_close_without_an_end_is_a_failure_after_the_data)
{
    struct end *near;

    begin();
    near = open_stream();
    near->is_deaf = true;
    say(&w.far[0], 1000, false);
    turns(w.loop, 5);
    end_close(&w.far[0]);
    turns(w.loop, 5);
    near->is_deaf = false;
    say(near, 0, false);
    AWAIT(near->failed);
    CHECK_INT(near->received, 1000);
    CHECK(!near->ended);
    finish();
}

TEST(a_refused_stream_fails_to_connect_and_harms_no_other)
{
    struct end *good, *bad;

    begin();
    good = open_stream();
    w.refuses = true;
    bad = start_stream();
    AWAIT(io_connected(&bad->io) == IO_FAILED);
    say(good, 10, false);
    AWAIT(w.far[0].received == 10);
    finish();
}

TEST(a_stalled_stream_holds_one_window_and_delays_no_other)
{
    struct end *stalled, *other;

    begin();
    stalled = open_stream();
    other = open_stream();
    w.far[0].is_deaf = true;
    say(stalled, 4 * MUX_WINDOW, false);
    say(other, 4 * MUX_WINDOW, false);
    AWAIT(w.far[1].received == 4 * MUX_WINDOW);
    CHECK_INT(stalled->sent - io_pending(&stalled->io), MUX_WINDOW);
    w.far[0].is_deaf = false;
    say(&w.far[0], 0, false);
    AWAIT(w.far[0].received == 4 * MUX_WINDOW);
    finish();
}

TEST(a_tight_budget_limits_what_a_stalled_stream_is_sent_until_it_eases)
{
    struct bytes ballast = {0};
    struct budget budget;
    struct end *near;

    begin();
    budget_init(&budget, &w.task);
    budget.limit = 4u << 20;
    budget_enter(&budget);
    (void)bytes_begin(&ballast, budget.limit / 4);
    near = open_stream();
    say(near, MUX_WINDOW, false);
    AWAIT(w.far[0].received == MUX_WINDOW);
    w.far[0].is_deaf = true;
    say(near, 2 * MUX_WINDOW, false);
    turns(w.loop, 50);
    CHECK(near->io.bytes_out > MUX_WINDOW && near->io.bytes_out <= MUX_WINDOW + BUDGET_TIGHT_BYTES);
    bytes_done(&ballast);
    (void)open_stream(); /* any frame makes the server look at its budget */
    AWAIT(near->io.bytes_out > 2 * MUX_WINDOW - BUDGET_TIGHT_BYTES);
    budget_leave(&budget);
    finish();
}

TEST(a_full_budget_pauses_reading_until_it_is_resumed)
{
    struct bytes ballast = {0};
    struct budget budget;
    struct end *near;

    begin();
    near = open_stream();
    budget_init(&budget, &w.task);
    budget.limit = 1u << 20;
    budget_enter(&budget);
    (void)bytes_begin(&ballast, budget.limit);
    say(near, 10, false);
    AWAIT(w.far[0].received == 10); /* a short message passes */
    say(near, MUX_WINDOW, false);
    AWAIT(!list_is_empty(&budget.paused));
    bytes_done(&ballast);
    turns(w.loop, 50);
    CHECK(w.far[0].received < MUX_WINDOW);
    budget_resume(&budget);
    AWAIT(w.far[0].received == 10 + MUX_WINDOW);
    budget_leave(&budget);
    finish();
}

TEST(abandoning_fails_only_the_streams_that_were_not_accepted)
{
    struct end *established, *late;

    begin();
    established = open_stream();
    late = start_stream();
    mux_abandon(w.client);
    CHECK(io_connected(&late->io) == IO_FAILED && !mux_has_room(w.client));
    say(established, 1000, true);
    AWAIT(w.far[0].ended);
    CHECK_INT(w.far[0].received, 1000);
    CHECK_INT(io_unconfirmed(&established->io), 0);
    finish();
}

TEST(slots_are_limited_and_used_again)
{
    begin();
    while (mux_has_room(w.client))
        start_stream();
    CHECK_INT(w.opened, MUX_STREAMS);
    AWAIT(w.accepted == MUX_STREAMS);
    say(&w.far[7], 100, false); /* in flight when its slot gets another stream */
    end_close(&w.near[7]);
    say(open_stream(), 10, false);
    AWAIT(w.far[MUX_STREAMS].received == 10 && w.far[7].failed);
    CHECK_INT(w.near[MUX_STREAMS].received, 0);
    finish();
}

TEST(a_retired_connection_ends_after_its_last_stream)
{
    struct end *near, *late;

    begin();
    near = open_stream();
    mux_retire(w.server);
    late = start_stream();
    AWAIT(io_connected(&late->io) == IO_FAILED);
    CHECK(!mux_has_room(w.client) && !mux_is_over(w.client));
    say(near, MUX_WINDOW, true);
    say(&w.far[0], MUX_WINDOW, true);
    AWAIT(mux_is_over(w.client) && mux_is_over(w.server) && near->ended && w.far[0].ended);
    CHECK(near->received == MUX_WINDOW && w.far[0].received == MUX_WINDOW);
    finish();
}

TEST(a_client_retires_a_connection_without_writing_to_it)
{
    struct end *near;
    uint64_t written;

    begin();
    near = open_stream();
    turns(w.loop, 10);
    written = mux_io(w.client)->bytes_out;
    mux_retire(w.client);
    turns(w.loop, 10);
    CHECK_INT(mux_io(w.client)->bytes_out, written);
    say(near, MUX_WINDOW, true);
    say(&w.far[0], MUX_WINDOW, true);
    AWAIT(mux_is_over(w.server) && near->ended && w.far[0].ended);
    CHECK(near->received == MUX_WINDOW && w.far[0].received == MUX_WINDOW);
    CHECK(!near->failed && !w.far[0].failed);
    finish();
}

TEST(streams_fail_with_their_connection)
{
    struct end *near;

    begin();
    near = open_stream();
    mux_close(w.server);
    w.server = NULL;
    AWAIT(near->failed && w.far[0].failed && mux_is_over(w.client));
    CHECK(!near->ended && !w.far[0].ended);
    finish();
}

TEST(a_frame_against_the_rules_ends_the_connection_and_is_a_problem)
{
    const struct addr peer = {.family = 4, .ip = {10, 0, 0, 7}};
    struct problems found = {0};

    begin();
    mux_report_fault(w.server, &peer);
    problems_add_raised(&found);
    CHECK_INT(found.problems.count, 0);
    CHECK_INT(io_write_str(mux_io(w.client), STR("no frame")), IO_OK);
    AWAIT(mux_is_over(w.server));
    mux_report_fault(w.server, &peer);
    problems_add_raised(&found);
    CHECK_STR(found.problems.codes[0], "multiplexing");
    CHECK(str_starts(found.problems.items[0], STR("the agent at 10.0.0.7 has broken")));
    problems_done(&found);
    mux_close(w.server);
    w.server = NULL;
    finish();
}

/* Whatever has been sent or ended by then, and however the turns fall. */
TEST(a_bulk_stream_moves_without_losing_a_byte)
{
    for (uint64_t seed = 1, rng = 1; seed <= 12; seed++) {
        size_t much = MUX_BULK_BYTES + 10 * MUX_WINDOW,
               little = seed % 3 == 0 ? much : seed % 3 - 1;
        struct end *near, *far = &w.far[0], *sender, *other;
        struct io io;

        begin();
        near = open_stream();
        sender = seed % 2 ? near : far;
        other = seed % 2 ? far : near;
        say(sender, much, false);
        say(other, little, seed % 4 < 2);
        AWAIT(w.bulk_id != 0);
        turns(w.loop, (unsigned)(random_next(&rng) % 8));
        other->is_deaf = random_next(&rng) % 2;
        w.joining = connect_to_server(&io);
        mux_join(w.client, w.bulk_id, &io);
        AWAIT(mux_is_empty(w.client) && mux_is_empty(w.server) && mux_is_over(w.joining));
        mux_retire(w.client);
        AWAIT(mux_is_over(w.server));
        mux_close(w.client);
        w.client = NULL;
        other->is_deaf = false;
        say(sender, MUX_WINDOW, true);
        say(other, 0, true);
        AWAIT(near->ended && far->ended && io_is_shut(&near->io) && io_is_shut(&far->io));
        CHECK_INT(other->received, much + MUX_WINDOW);
        CHECK_INT(sender->received, little);
        CHECK(!near->failed && !far->failed);
        finish();
    }
}

TEST(a_stream_stays_if_its_new_connection_is_not_taken)
{
    struct end *near;
    struct io io;

    begin();
    near = open_stream();
    say(near, MUX_BULK_BYTES + MUX_WINDOW, false);
    AWAIT(w.bulk_id != 0);
    w.joining = connect_to_server(&io);
    mux_join(w.client, w.bulk_id, &io);
    mux_close(w.joining);
    w.joining = NULL;
    say(near, MUX_WINDOW, true);
    AWAIT(w.far[0].ended);
    CHECK_INT(w.far[0].received, MUX_BULK_BYTES + 2 * MUX_WINDOW);
    finish();
}
