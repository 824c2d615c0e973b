/* When the agent gives up on the watcher of containers. The test holds systemd's socket. */
#include "cmd/modules/docker/agent/container_feed.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "mesh/os/loop.h"
#include "test/test.h"

#define STEP_MS 100

struct host {
    char dir[32];
    struct sockaddr_un at;
    struct loop *loop;
    struct container_feed *feed;
    int listener;
    unsigned lines, losses;
};

static void on_line(void *arg, struct str line)
{
    (void)line;
    ((struct host *)arg)->lines++;
}

static void on_lost(void *arg, const char *why)
{
    (void)why;
    ((struct host *)arg)->losses++;
}

static void pass(struct host *h, int64_t ms)
{
    for (; ms > 0; ms -= STEP_MS) {
        loop_advance(h->loop, STEP_MS);
        loop_turn(h->loop, 0);
    }
}

/* A watcher takes the connection, sends a list and ends. */
static void run_watcher(struct host *h)
{
    const unsigned before = h->lines;
    const int fd = accept(h->listener, NULL, NULL);

    CHECK_INT(write(fd, "{}\n", 3), 3);
    pass(h, STEP_MS);
    CHECK_INT(h->lines, before + 1);
    CHECK_INT(close(fd), 0);
}

static void host_init(struct host *h)
{
    struct err err;

    *h = (struct host){.dir = "/tmp/weft-feed-XXXXXX",
                       .at.sun_family = AF_UNIX,
                       .loop = loop_new(&err),
                       .listener = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0)};
    CHECK(mkdtemp(h->dir) != NULL);
    CHECK(snprintf(h->at.sun_path, sizeof(h->at.sun_path), "%s/socket", h->dir) > 0);
    CHECK_INT(bind(h->listener, (const struct sockaddr *)&h->at, sizeof(h->at)), 0);
    CHECK_INT(listen(h->listener, 4), 0);
    h->feed = container_feed_new(
        &(struct container_feed_options){h->loop, h->at.sun_path, on_line, on_lost, h});
    container_feed_want(h->feed, true);
    pass(h, STEP_MS);
    run_watcher(h);
}

static void host_done(struct host *h)
{
    container_feed_free(h->feed);
    loop_free(h->loop);
    CHECK_INT(close(h->listener), 0);
    CHECK_INT(unlink(h->at.sun_path), 0);
    CHECK_INT(rmdir(h->dir), 0);
}

TEST(a_watcher_that_restarts_gets_as_long_as_a_silent_one)
{
    struct host h;

    host_init(&h);
    pass(&h, CONTAINER_FEED_PATIENCE_MS - 1000);
    run_watcher(&h);
    CHECK_INT(h.losses, 0);
    pass(&h, CONTAINER_FEED_PATIENCE_MS + 1000);
    CHECK_INT(h.losses, 1);
    host_done(&h);
}

TEST(a_watcher_that_cannot_be_reached_is_lost_soon)
{
    struct host h;

    host_init(&h);
    CHECK_INT(shutdown(h.listener, SHUT_RDWR), 0);
    pass(&h, 5000);
    CHECK_INT(h.losses, 1);
    host_done(&h);
}
