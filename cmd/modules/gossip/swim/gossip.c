#include "cmd/modules/gossip/swim/gossip_parts.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/os/inherit.h"

#define DATAGRAM_BYTES 65536u
#define BATCH          1024u     /* datagrams read in one turn */
#define ROOM_BYTES     (1 << 20) /* the socket's receive buffer */
#define PORT_TRIES     20        /* to find a port that is free for UDP and TCP */

enum { NOTE_DATAGRAM = 1, NOTE_STREAM = 2, NOTE_TIME = 4 };

/* ---- struct swim_io ---- */

static void send_datagram(void *arg, const struct addr *to, struct str payload)
{
    struct gossip *g = arg;
    struct sockaddr_storage at;
    struct buf sealed;

    if (to->family != g->options.listen.family)
        return;
    buf_init(&sealed, DATAGRAM_BYTES);
    keyring_seal(&g->options.keyring, payload, &sealed);
    /* A failed send is the same as packet loss. */
    (void)sendto(g->datagrams.fd, sealed.p, sealed.n, MSG_NOSIGNAL, (struct sockaddr *)&at,
                 addr_to_sockaddr(to, &at));
    buf_done(&sealed);
}

static void send_request(void *arg, const struct addr *to, struct str message, int64_t within_ms)
{
    struct gossip *g = arg;

    if (to->family == g->options.listen.family)
        gossip_stream_request(g, to, message, within_ms);
}

static void changed(void *arg, const struct swim_member *m, enum swim_state before)
{
    struct gossip *g = arg;

    g->options.changed(g->options.arg, m, before);
}

/* ---- input and timers ---- */

static void read_datagrams(struct gossip *g)
{
    char *room = loop_scratch(g->options.loop);
    struct buf payload;

    buf_init(&payload, DATAGRAM_BYTES);
    for (unsigned i = 0; i < BATCH; i++) {
        struct sockaddr_storage raw;
        socklen_t size = sizeof(raw);
        ssize_t n = recvfrom(g->datagrams.fd, room, MIN(LOOP_SCRATCH_BYTES, DATAGRAM_BYTES), 0,
                             (struct sockaddr *)&raw, &size);
        struct addr from;

        if (n < 0 && errno == ECONNREFUSED) /* an ICMP error for an earlier datagram */
            continue;
        if (n < 0)
            break;
        buf_clear(&payload);
        if (!addr_from_sockaddr((struct sockaddr *)&raw, &from) ||
            !keyring_open(&g->options.keyring, (struct str){room, (size_t)n}, &payload))
            g->refused++;
        else
            swim_receive(g->swim, &from, buf_str(&payload), loop_now_ms(g->options.loop));
    }
    buf_done(&payload);
}

static void accept_streams(struct gossip *g)
{
    int fd;

    while ((fd = accept4(g->listener.fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK)) >= 0)
        gossip_stream_accept(g, fd);
}

void gossip_set_timer(struct gossip *g)
{
    int64_t due_ms = swim_due_ms(g->swim);

    timer_set(&g->timer, g->leave_until_ms ? MIN(due_ms, g->leave_until_ms) : due_ms);
}

static bool has_left(const struct gossip *g)
{
    return g->leave_until_ms &&
           (swim_has_left(g->swim) || g->leave_until_ms <= loop_now_ms(g->options.loop));
}

/* Pending messages are read before the timers run, so that a pause causes no false suspicion. */
static void run(struct task *t, unsigned notes)
{
    struct gossip *g = CONTAINER(t, struct gossip, task);
    int64_t now_ms = loop_now_ms(g->options.loop);

    if (notes & NOTE_DATAGRAM)
        read_datagrams(g);
    if (notes & NOTE_STREAM)
        accept_streams(g);
    if (swim_due_ms(g->swim) <= now_ms)
        swim_turn(g->swim, now_ms);
    gossip_set_timer(g);
    if (!has_left(g))
        return;
    timer_stop(&g->timer);
    g->leave_until_ms = 0;
    g->options.left(g->options.arg);
}

/* ---- sockets ---- */

static int bind_socket(const struct addr *at, int type, uint32_t mark)
{
    int fd = socket(at->family == 4 ? AF_INET : AF_INET6, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0),
        on = 1, room = ROOM_BYTES, saved;
    struct sockaddr_storage raw;
    socklen_t size = addr_to_sockaddr(at, &raw);

    if (fd < 0)
        return -1;
    /* If this fails, a burst may overflow the buffer. */
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &room, sizeof(room));
    if ((type == SOCK_DGRAM || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) == 0) &&
        (mark == 0 || setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof(mark)) == 0) &&
        bind(fd, (struct sockaddr *)&raw, size) == 0 &&
        (type == SOCK_DGRAM || listen(fd, GOSSIP_STREAMS_MAX) == 0))
        return fd;
    saved = errno;
    (void)close(fd);
    errno = saved;
    return -1;
}

static int open_socket(const struct gossip *g, const struct addr *at, int type)
{
    int fd = inherit_take(g->options.inherited, type, at);

    return fd < 0 ? bind_socket(at, type, g->options.mark) : fd;
}

static bool find_port(int fd, struct addr *at)
{
    struct sockaddr_storage raw;
    socklen_t size = sizeof(raw);

    return getsockname(fd, (struct sockaddr *)&raw, &size) == 0 &&
           addr_from_sockaddr((struct sockaddr *)&raw, at);
}

static int open_sockets(struct gossip *g, struct err *err)
{
    struct addr at = g->options.listen;
    char text[ADDR_TEXT_MAX];
    int datagrams = -1, listener = -1;

    for (int i = 0; listener < 0 && i < (at.port ? 1 : PORT_TRIES); i++) {
        struct addr both = at;

        if (datagrams >= 0)
            (void)close(datagrams);
        datagrams = open_socket(g, &at, SOCK_DGRAM);
        if (datagrams >= 0 && find_port(datagrams, &both))
            listener = open_socket(g, &both, SOCK_STREAM);
        g->options.listen.port = both.port;
    }
    if (listener < 0) {
        (void)err_errno(err, errno == EADDRINUSE ? ERR_CONFLICT : ERR_IO,
                        "cannot listen for gossip at %s by %s", addr_format(&at, text),
                        datagrams < 0 ? "UDP" : "TCP");
        if (datagrams >= 0)
            (void)close(datagrams);
        return -1;
    }
    watch_init(&g->datagrams, &g->task, datagrams, NOTE_DATAGRAM, 0);
    watch_init(&g->listener, &g->task, listener, NOTE_STREAM, 0);
    watch_want(&g->datagrams, true, false);
    watch_want(&g->listener, true, false);
    return 0;
}

/* ---- lifetime ---- */

static void reap_gossip(struct reap *r)
{
    struct gossip *g = CONTAINER(r, struct gossip, reap);

    swim_free(g->swim);
    str_free(g->options.name);
    str_free(g->options.meta);
    str_free(g->options.keyring.label);
    explicit_bzero(&g->options.keyring, sizeof(g->options.keyring));
    mem_free(g);
}

void gossip_free(struct gossip *g)
{
    if (!g)
        return;
    g->is_closed = true;
    gossip_stream_close_all(g);
    watch_close(&g->datagrams);
    watch_close(&g->listener);
    timer_stop(&g->timer);
    task_forget(&g->task);
    loop_reap(g->options.loop, &g->reap, reap_gossip);
}

struct gossip *gossip_new(const struct gossip_options *o, struct err *err)
{
    struct gossip *g = MEM_NEW(struct gossip);
    struct swim_options swim = {
        .timing = o->timing, .seed = random_u64(), .io = {send_datagram, send_request, changed, g}};

    g->options = *o;
    g->options.name = str_copy(o->name);
    g->options.meta = str_copy(o->meta);
    g->options.keyring.label = str_copy(o->keyring.label);
    g->datagrams.fd = g->listener.fd = -1;
    list_init(&g->streams);
    task_init(&g->task, o->loop, run);
    timer_init(&g->timer, &g->task, NOTE_TIME);
    if (open_sockets(g, err)) {
        gossip_free(g);
        return NULL;
    }
    g->options.inherited = NULL;
    swim.name = g->options.name;
    swim.meta = g->options.meta;
    swim.address = o->address;
    if (swim.address.port == 0)
        swim.address.port = g->options.listen.port;
    swim.overhead_bytes = keyring_overhead(&g->options.keyring);
    g->swim = swim_new(&swim, loop_now_ms(o->loop));
    gossip_set_timer(g);
    return g;
}

void gossip_add_address(struct gossip *g, const struct addr *a)
{
    swim_add_address(g->swim, a, loop_now_ms(g->options.loop));
    gossip_set_timer(g);
}

void gossip_set_keys(struct gossip *g, const struct aead_key *keys, size_t count)
{
    struct keyring *k = &g->options.keyring;

    k->count = MIN(count, KEYRING_KEYS_MAX);
    memcpy(k->keys, keys, k->count * sizeof(*keys));
}

void gossip_leave(struct gossip *g)
{
    swim_leave(g->swim, loop_now_ms(g->options.loop));
    g->leave_until_ms = loop_now_ms(g->options.loop) + GOSSIP_LEAVE_MS;
    gossip_set_timer(g);
}

const struct swim *gossip_swim(const struct gossip *g)
{
    return g->swim;
}

uint64_t gossip_refused(const struct gossip *g)
{
    return g->refused;
}
