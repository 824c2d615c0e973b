/* What a muted socket still takes, on loopback. */
#include "proxy/wire/mute.h"

#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "test/test.h"

static struct loop *loop;
static struct task owner;
static struct io io;
static int app;

static void ignore(struct task *t, unsigned notes)
{
    (void)t, (void)notes;
}

static void finish(void)
{
    io_close(&io);
    close(app);
    loop_free(loop);
}

/* Recent kernels filter TCP only for CAP_NET_ADMIN. */
static void begin(enum mute_level level)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof(at);
    int listener = socket(AF_INET, SOCK_STREAM, 0), error;
    struct err err;

    loop = loop_new(&err);
    task_init(&owner, loop, ignore);
    app = socket(AF_INET, SOCK_STREAM, 0);
    io_set_listener(listener);
    CHECK_INT(bind(listener, (struct sockaddr *)&at, size), 0);
    CHECK_INT(listen(listener, 1), 0);
    CHECK_INT(getsockname(listener, (struct sockaddr *)&at, &size), 0);
    CHECK_INT(connect(app, (struct sockaddr *)&at, size), 0);
    io_init(&io, &owner, 0, accept4(listener, NULL, NULL, SOCK_NONBLOCK));
    close(listener);
    error = io_mute(&io, level);
    if (io.mute_way != MUTE_BY_FILTER) {
        finish();
        print_message("skipped: needs CAP_NET_ADMIN, to filter a TCP socket\n");
        skip();
    }
    CHECK_INT(error, 0);
}

static bool has_event(int within_ms)
{
    struct pollfd p = {.fd = io.watch.fd, .events = POLLIN};

    return poll(&p, 1, within_ms) == 1;
}

static bool is_probing(void)
{
    int value = 0;
    socklen_t size = sizeof(value);

    CHECK_INT(getsockopt(io.watch.fd, SOL_SOCKET, SO_KEEPALIVE, &value, &size), 0);
    return value;
}

TEST(data_and_its_end_pass_while_probes_are_dropped)
{
    char c;

    begin(MUTE_PROBES);
    CHECK_INT(write(app, "x", 1), 1);
    CHECK(has_event(5000) && read(io.watch.fd, &c, 1) == 1);
    CHECK_INT(shutdown(app, SHUT_WR), 0);
    CHECK(has_event(5000) && read(io.watch.fd, &c, 1) == 0);
    finish();
}

TEST(output_ends_the_mute_and_dropped_data_comes_again)
{
    begin(MUTE_ALL);
    CHECK(!is_probing());
    CHECK_INT(write(app, "x", 1), 1);
    CHECK(!has_event(20));
    CHECK_INT(io_write_str(&io, STR("y")), IO_OK);
    CHECK(is_probing());
    CHECK(has_event(5000));
    finish();
}

TEST(a_reset_always_passes)
{
    const struct linger abortive = {.l_onoff = 1};

    begin(MUTE_ALL);
    CHECK_INT(setsockopt(app, SOL_SOCKET, SO_LINGER, &abortive, sizeof(abortive)), 0);
    close(app);
    app = -1;
    CHECK(has_event(5000));
    finish();
}
