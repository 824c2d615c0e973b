#include "cmd/modules/docker/agent/container_feed.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "cmd/modules/docker/agent/container_list.h"
#include "mesh/base/mem.h"
#include "mesh/os/loop.h"

#define RETRY_MS 500
#define GRACE_MS 3000 /* from the second failure in a row; the first may be a restart */

enum { NOTE_READ = 1, NOTE_RETRY = 2, NOTE_SILENT = 4 };

struct container_feed {
    struct container_feed_options options;
    struct task task;
    struct watch watch;
    struct timer retry, silent;
    struct buf line;
    unsigned failures; /* since the last line */
    int error;         /* errno of the last of them */
    bool is_wanted;
};

static void disconnect(struct container_feed *f)
{
    if (f->watch.fd >= 0)
        watch_close(&f->watch);
    buf_done(&f->line);
}

static void fail(struct container_feed *f, int error)
{
    const int64_t end_ms = loop_now_ms(f->options.loop) + GRACE_MS;

    disconnect(f);
    if (++f->failures == 2 && (f->silent.at_ms == 0 || f->silent.at_ms > end_ms))
        timer_set(&f->silent, end_ms);
    f->error = error;
    timer_in(&f->retry, RETRY_MS);
}

static void connect_to_watcher(struct container_feed *f)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    str_fit(at.sun_path, sizeof(at.sun_path), str_from(f->options.path));
    if (fd < 0 || connect(fd, (const struct sockaddr *)&at, sizeof(at)) < 0) {
        fail(f, errno);
        if (fd >= 0)
            (void)close(fd);
        return;
    }
    watch_init(&f->watch, &f->task, fd, NOTE_READ, 0);
    watch_want(&f->watch, true, false);
}

static void take(struct container_feed *f, struct str bytes)
{
    size_t end;

    while (str_find(bytes, STR("\n"), &end)) {
        buf_add(&f->line, str_sub(bytes, 0, end));
        bytes = str_sub(bytes, end + 1, bytes.n);
        f->failures = 0;
        timer_in(&f->silent, CONTAINER_FEED_PATIENCE_MS);
        if (f->line.failed)
            f->options.lost(f->options.arg, "its list is too long");
        else
            f->options.received(f->options.arg, buf_str(&f->line));
        buf_clear(&f->line);
    }
    buf_add(&f->line, bytes);
}

static void receive(struct container_feed *f)
{
    char room[16384];
    ssize_t n = read(f->watch.fd, room, sizeof(room));

    if (n > 0)
        take(f, (struct str){room, (size_t)n});
    else if (n == 0 || (errno != EAGAIN && errno != EINTR))
        fail(f, n == 0 ? ECONNRESET : errno);
}

static void run(struct task *t, unsigned notes)
{
    struct container_feed *f = CONTAINER(t, struct container_feed, task);

    if (!f->is_wanted)
        return;
    if (notes & NOTE_SILENT)
        f->options.lost(f->options.arg, f->failures ? strerror(f->error) : "it does not answer");
    if ((notes & NOTE_READ) && f->watch.fd >= 0)
        receive(f);
    if ((notes & NOTE_RETRY) && f->watch.fd < 0)
        connect_to_watcher(f);
}

struct container_feed *container_feed_new(const struct container_feed_options *o)
{
    struct container_feed *f = MEM_NEW(struct container_feed);

    f->options = *o;
    f->watch.fd = -1;
    buf_init(&f->line, CONTAINER_LIST_BYTES);
    task_init(&f->task, o->loop, run);
    timer_init(&f->retry, &f->task, NOTE_RETRY);
    timer_init(&f->silent, &f->task, NOTE_SILENT);
    return f;
}

void container_feed_want(struct container_feed *f, bool is_wanted)
{
    if (is_wanted == f->is_wanted)
        return;
    f->is_wanted = is_wanted;
    f->failures = 0;
    if (is_wanted) {
        timer_in(&f->silent, CONTAINER_FEED_PATIENCE_MS);
        task_wake(&f->task, NOTE_RETRY);
        return;
    }
    disconnect(f);
    timer_stop(&f->retry);
    timer_stop(&f->silent);
}

void container_feed_free(struct container_feed *f)
{
    container_feed_want(f, false);
    task_forget(&f->task);
    mem_free(f);
}
