#include "test/test.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

#include "proxy/wire/splice.h"

#define TOTAL (3u << 20)

/* sender -> from, to -> receiver */
struct relay {
    struct io from, to;
    int sender, receiver;
    size_t sent, received, spliced;
};

static struct loop *loop;
static struct task owner;
static struct splice_pipe shared;

static void ignore(struct task *t, unsigned notes)
{
    (void)t, (void)notes;
}

/* Returns the other end of a new TCP connection. */
static int connect_io(struct io *io)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof(at);
    int listener = socket(AF_INET, SOCK_STREAM, 0), other = socket(AF_INET, SOCK_STREAM, 0);
    int small = 1 << 16;

    CHECK_INT(setsockopt(listener, SOL_SOCKET, SO_SNDBUF, &small, sizeof(small)), 0);
    CHECK_INT(bind(listener, (struct sockaddr *)&at, size), 0);
    CHECK_INT(listen(listener, 1), 0);
    CHECK_INT(getsockname(listener, (struct sockaddr *)&at, &size), 0);
    CHECK_INT(connect(other, (struct sockaddr *)&at, size), 0);
    CHECK_INT(fcntl(other, F_SETFL, O_NONBLOCK), 0);
    io_init(io, &owner, 0, accept4(listener, NULL, NULL, SOCK_NONBLOCK));
    close(listener);
    return other;
}

static void begin(struct relay *relays, size_t count)
{
    struct err err;

    (void)signal(SIGPIPE, SIG_IGN);
    loop = loop_new(&err);
    task_init(&owner, loop, ignore);
    for (struct relay *r = relays; r < relays + count; r++) {
        *r = (struct relay){0};
        r->sender = connect_io(&r->from);
        r->receiver = connect_io(&r->to);
    }
}

static void finish(struct relay *relays, size_t count)
{
    for (struct relay *r = relays; r < relays + count; r++) {
        io_close(&r->from);
        io_close(&r->to);
        close(r->sender);
        close(r->receiver);
    }
    splice_close(&shared);
    task_forget(&owner);
    loop_free(loop);
    CHECK_INT(bytes_pool_live(), 0);
}

static char byte_at(size_t offset, size_t relay)
{
    return (char)((offset * 2654435761u >> 13) + relay);
}

static void await(int fd, short event)
{
    struct pollfd p = {.fd = fd, .events = event};

    CHECK_INT(poll(&p, 1, 30000), 1);
}

static void reset(int *fd)
{
    struct linger now = {.l_onoff = 1};

    CHECK_INT(setsockopt(*fd, SOL_SOCKET, SO_LINGER, &now, sizeof(now)), 0);
    close(*fd);
    *fd = -1;
}

TEST(connections_that_share_the_pipe_get_their_own_bytes_also_when_one_is_slow)
{
    static char text[1 << 18];
    struct relay relays[2];
    bool had_pending = false;

    begin(relays, 2);
    for (size_t turn = 0; relays[0].received + relays[1].received < 2 * TOTAL; turn++) {
        struct relay *r = &relays[turn % 2];
        size_t count = MIN(sizeof(text), TOTAL - r->sent);
        ssize_t n;

        CHECK(turn < 1000000);
        for (size_t i = 0; i < count; i++)
            text[i] = byte_at(r->sent + i, turn % 2);
        n = send(r->sender, text, count, 0);
        r->sent += n > 0 ? (size_t)n : 0;
        r->spliced += splice_move(&shared, &r->from, &r->to, sizeof(text));
        had_pending = had_pending || io_pending(&r->to) > 0;
        loop_turn(loop, 0);
        n = recv(r->receiver, text, turn % 2 ? 30000 : sizeof(text), 0);
        for (ssize_t i = 0; i < n; i++)
            CHECK(text[i] == byte_at(r->received++, turn % 2));
    }
    for (size_t i = 0; i < 2; i++)
        CHECK(relays[i].spliced == TOTAL && relays[i].from.bytes_in == TOTAL &&
              relays[i].to.bytes_out == TOTAL);
    CHECK(had_pending);
    finish(relays, 2);
}

TEST(a_reset_of_either_side_is_not_taken_for_an_end)
{
    for (int of_sender = 0; of_sender <= 1; of_sender++) {
        struct relay r;
        struct io *cut = of_sender ? &r.from : &r.to;
        struct bytes in = {0};
        size_t n;

        begin(&r, 1);
        if (!of_sender)
            CHECK_INT(send(r.sender, "x", 1, 0), 1);
        reset(of_sender ? &r.sender : &r.receiver);
        await(r.from.watch.fd, POLLIN);
        await(cut->watch.fd, POLLIN);
        CHECK_INT(splice_move(&shared, &r.from, &r.to, 100), !of_sender);
        CHECK_INT(io_read(cut, &in, 100, &n), IO_FAILED);
        CHECK_INT(cut->error, ECONNRESET);
        finish(&r, 1);
    }
}

TEST(the_end_and_what_follows_urgent_data_are_left_to_io_read)
{
    struct bytes in = {0};
    struct relay r;
    size_t n;

    begin(&r, 1);
    CHECK_INT(send(r.sender, "a!", 2, MSG_OOB), 2);
    CHECK_INT(send(r.sender, "b", 1, 0), 1);
    CHECK_INT(shutdown(r.sender, SHUT_WR), 0);
    await(r.from.watch.fd, POLLRDHUP);
    CHECK_INT(splice_move(&shared, &r.from, &r.to, 100), 1);
    CHECK_INT(splice_move(&shared, &r.from, &r.to, 100), 0);
    CHECK_INT(io_read(&r.from, &in, 100, &n), IO_OK);
    CHECK_STR(bytes_front(&in), "b");
    CHECK_INT(splice_move(&shared, &r.from, &r.to, 100), 0);
    CHECK_INT(io_read(&r.from, &in, 100, &n), IO_EOF);
    bytes_done(&in);
    finish(&r, 1);
}
