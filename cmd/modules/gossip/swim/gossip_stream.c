/* One request and its response over TCP: a push/pull exchange, or a fallback ping. */
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/modules/gossip/swim/gossip_parts.h"
#include "mesh/base/mem.h"
#include "mesh/os/dial.h"

#define ANSWER_MS  10000 /* for the whole of an inbound stream */
#define READ_BYTES (64u << 10)

enum { NOTE_READ = 1, NOTE_WRITE = 2, NOTE_END = 4 };

struct stream {
    struct gossip *gossip;
    struct list_node in_gossip;
    struct task task;
    struct watch watch;
    struct timer timer;
    struct reap reap;
    struct dial *dial; /* while connecting */
    struct buf in, out;
    size_t sent;
    bool is_outbound; /* this member sent the request */
    bool is_accepted; /* its label is read */
    bool is_answered; /* all that is left is to send `out` */
};

static void reap_stream(struct reap *r)
{
    struct stream *s = CONTAINER(r, struct stream, reap);

    buf_done(&s->in);
    buf_done(&s->out);
    mem_free(s);
}

static void end(struct stream *s)
{
    if (s->dial)
        dial_cancel(s->dial);
    s->dial = NULL;
    s->gossip->accepted -= !s->is_outbound;
    watch_close(&s->watch);
    timer_stop(&s->timer);
    task_forget(&s->task);
    list_remove(&s->in_gossip);
    loop_reap(s->gossip->options.loop, &s->reap, reap_stream);
}

/* ---- input ---- */

/* Decrypt the message once it is complete. */
static enum keyring_step open_message(struct stream *s, struct buf *plain)
{
    const struct keyring *k = &s->gossip->options.keyring;
    struct str in = buf_str(&s->in);
    enum keyring_step step = s->is_outbound ? KEYRING_OK : keyring_accept_stream(k, &in);
    enum msgpack_result whole;
    size_t n;

    if (step != KEYRING_OK)
        return step;
    if (k->count)
        return keyring_open_stream(k, in, GOSSIP_STREAM_BYTES, plain);
    whole = swim_measure(in, &n);
    if (whole == MSGPACK_OK)
        buf_add(plain, str_sub(in, 0, n));
    return whole == MSGPACK_OK      ? KEYRING_OK
           : whole == MSGPACK_SHORT ? KEYRING_MORE
                                    : KEYRING_REFUSED;
}

static void handle_message(struct stream *s, struct str message)
{
    struct gossip *g = s->gossip;
    int64_t now_ms = loop_now_ms(g->options.loop);
    struct buf answer;

    if (s->is_outbound) {
        swim_receive_response(g->swim, message, now_ms);
        return;
    }
    buf_init(&answer, GOSSIP_STREAM_BYTES);
    swim_receive_request(g->swim, message, &answer, now_ms);
    if (answer.n && !answer.failed)
        keyring_seal_stream(&g->options.keyring, buf_str(&answer), &s->out);
    buf_done(&answer);
}

/* Returns false while more input is needed. */
static bool process_input(struct stream *s)
{
    struct buf plain, room;
    enum keyring_step step;
    struct str message;

    buf_init(&plain, GOSSIP_STREAM_BYTES);
    buf_init(&room, GOSSIP_STREAM_BYTES);
    step = open_message(s, &plain);
    if (step == KEYRING_OK && swim_unpack(buf_str(&plain), &room, &message))
        handle_message(s, message);
    s->gossip->refused += step == KEYRING_REFUSED;
    buf_done(&room);
    buf_done(&plain);
    return step != KEYRING_MORE;
}

/* ---- the socket ---- */

static void write_some(struct stream *s)
{
    while (s->sent < s->out.n) {
        ssize_t n = send(s->watch.fd, s->out.p + s->sent, s->out.n - s->sent, MSG_NOSIGNAL);

        if (n <= 0)
            break; /* the watch fires when there is room; reading reports errors */
        s->sent += (size_t)n;
    }
    watch_want(&s->watch, true, s->sent < s->out.n);
}

/* Returns false at the end of the stream. */
static bool read_some(struct stream *s)
{
    char room[4096];

    for (size_t total = 0; total < READ_BYTES;) {
        ssize_t n = recv(s->watch.fd, room, sizeof(room), 0);

        if (n < 0)
            return true;
        if (n == 0)
            return false;
        buf_add(&s->in, (struct str){room, (size_t)n});
        total += (size_t)n;
    }
    return true;
}

static void run(struct task *t, unsigned notes)
{
    struct stream *s = CONTAINER(t, struct stream, task);
    struct gossip *g = s->gossip;
    bool is_open = !(notes & NOTE_END) && (!(notes & NOTE_READ) || read_some(s));

    if (!s->is_answered && s->in.n && !s->in.failed)
        s->is_answered = process_input(s);
    if (is_open && s->out.n > s->sent)
        write_some(s);
    if (!is_open || s->in.failed || (s->is_answered && s->sent == s->out.n))
        end(s);
    if (!g->is_closed)
        gossip_set_timer(g);
}

static struct stream *start(struct gossip *g, int64_t within_ms)
{
    struct stream *s = MEM_NEW(struct stream);

    s->gossip = g;
    s->watch.fd = -1;
    list_push(&g->streams, &s->in_gossip);
    buf_init(&s->in, GOSSIP_STREAM_BYTES + KEYRING_LABEL_MAX + KEYRING_HEAD + 2);
    buf_init(&s->out,
             GOSSIP_STREAM_BYTES + KEYRING_LABEL_MAX + KEYRING_HEAD + KEYRING_OVERHEAD + 2);
    task_init(&s->task, g->options.loop, run);
    timer_init(&s->timer, &s->task, NOTE_END);
    timer_in(&s->timer, MAX(within_ms, 1));
    return s;
}

static void watch_stream(struct stream *s, int fd)
{
    watch_init(&s->watch, &s->task, fd, NOTE_READ, NOTE_WRITE);
    write_some(s);
}

void gossip_stream_accept(struct gossip *g, int fd)
{
    if (g->accepted == GOSSIP_STREAMS_MAX) {
        (void)close(fd);
        return;
    }
    g->accepted++;
    watch_stream(start(g, ANSWER_MS), fd);
}

static void connected(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct stream *s = arg;

    (void)to;
    s->dial = NULL;
    if (err)
        end(s);
    else
        watch_stream(s, fd);
}

void gossip_stream_request(struct gossip *g, const struct addr *to, struct str message,
                           int64_t within_ms)
{
    struct stream *s = start(g, within_ms);

    s->is_outbound = true;
    keyring_begin_stream(&g->options.keyring, &s->out);
    keyring_seal_stream(&g->options.keyring, message, &s->out);
    s->dial = dial_start(g->options.loop, to, 1, g->options.mark, connected, s);
}

void gossip_stream_close_all(struct gossip *g)
{
    while (!list_is_empty(&g->streams))
        end(CONTAINER(g->streams.next, struct stream, in_gossip));
}
