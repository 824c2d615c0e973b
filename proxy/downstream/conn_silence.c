/* Passes the silence of another host on to the application on this one.
 *
 * An application's TCP connection ends at its agent, whose kernel answers whatever has become of
 * the other host. So while that host is silent, the agent's end is muted (proxy/wire/mute.h), and
 * the application's own timeouts decide. One that has none keeps its connection.
 *
 * Data that is dropped comes again only after a backoff. It is therefore dropped only behind data
 * that the other host has not acknowledged, when the application would be in backoff anyway.
 *
 * This applies where one connection of the application depends on one host: to tunnels, and to
 * HTTP/1 while a request is under way.
 */
#include "proxy/downstream/conn_parts.h"

#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "proxy/downstream/tunnel.h"
#include "proxy/http/exchange.h"
#include "proxy/wire/mute.h"
#include "proxy/wire/silence.h"

/* TCP resumes only at its next retransmission, so a connection can be silent for twice as long as
 * the outage. The sixth comes after about 13 s, and the outages that it ends are not passed on. */
#define PASSED_ON_MS 14000
#define LOOK_MS_MIN  250 /* the kernel has no event for silence, or for its end */
#define LOOK_MS_MAX  1000
/* A host that was heard is alive, though TCP may not resume before the next retransmission. An
 * agent there is heard again within this time, because it probes. */
#define HEARD_MS (1000 * (LIMIT_PROBE_AFTER_S + LIMIT_PROBE_EVERY_S))

struct conn_silence {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct conn *conn;
    uint32_t segments;      /* from the other host, at the last look */
    int64_t alive_until_ms; /* by the last of them */
};

struct sides {
    struct io *local, *remote; /* NULL if there is none */
};

/* The stream to the endpoint of an HTTP/1 client's only request, or NULL. */
static const struct stream *find_upstream(const struct conn *c)
{
    const struct list_node *all = &c->client.exchanges;
    const struct exchange *x;

    if (list_is_empty(all) || c->client.is_http2)
        return NULL;
    x = CONTAINER(all->prev, struct exchange, link);
    if (!x->attempt || !x->attempt->stream || x->attempt->stream->codec == &codec_dead)
        return NULL;
    if (c->client.info.kind == LISTENER_INBOUND &&
        x->attempt->wait.target.protocol != UPSTREAM_HTTP1)
        return NULL; /* other clients share the application's connection */
    return x->attempt->stream;
}

static struct sides find_sides(struct conn *c)
{
    const struct stream *s = c->state == CONN_HTTP ? find_upstream(c) : NULL;
    struct io *down = NULL, *up = NULL;

    if (c->client.info.kind == LISTENER_GATEWAY)
        return (struct sides){0};
    if (s) {
        down = &c->client.codec->io;
        up = &s->codec->io;
    } else if (c->tunnel && c->tunnel->state == TUNNEL_RELAY) {
        down = &c->tunnel->down;
        up = &c->tunnel->up;
    }
    if (c->client.info.kind == LISTENER_INBOUND)
        return (struct sides){.local = up, .remote = down};
    return (struct sides){.local = down, .remote = up};
}

/* What has been written to the application needs its acknowledgements. */
static enum mute_level level_in_silence(struct sides s)
{
    if (io_unconfirmed(s.local) > 0)
        return MUTE_NONE;
    return io_unconfirmed(s.remote) > 0 ? MUTE_ALL : MUTE_PROBES;
}

static void mute(struct io *io, enum mute_level level)
{
    static _Thread_local bool has_warned;
    int error = io_mute(io, level);

    if (!error || has_warned)
        return;
    has_warned = true;
    log_warn("cannot attach a socket filter (%s): the keep-alive probes of applications will not "
             "detect silent hosts; set tcpKeepalive instead",
             strerror(error));
}

static void free_silence(struct reap *r)
{
    mem_free(CONTAINER(r, struct conn_silence, reap));
}

/* A connection that has gone back to its pool is unmuted by its next request. */
void conn_end_silence(struct conn *c)
{
    struct conn_silence *s = c->silence;
    struct io *local = s ? find_sides(c).local : NULL;

    if (!s)
        return;
    if (local)
        io_unmute(local);
    if (c->client.codec)
        io_unmute(&c->client.codec->io);
    timer_stop(&s->timer);
    task_forget(&s->task);
    loop_reap(c->client.worker->loop, &s->reap, free_silence);
    c->silence = NULL;
}

static void look(struct task *t, unsigned notes)
{
    struct conn_silence *s = CONTAINER(t, struct conn_silence, task);
    struct sides sides = find_sides(s->conn);
    struct peer_liveness h =
        sides.remote ? io_peer_liveness(sides.remote) : (struct peer_liveness){0};
    int64_t now_ms = loop_now_ms(t->loop);

    (void)notes; /* only the timer wakes it */
    if (!h.awaits_ack) {
        conn_end_silence(s->conn);
        return;
    }
    if (h.segments != s->segments)
        s->alive_until_ms = now_ms + HEARD_MS;
    s->segments = h.segments;
    io_keepalive_repeat(sides.remote);
    if (h.is_silent && h.quiet_ms >= PASSED_ON_MS && now_ms >= s->alive_until_ms)
        mute(sides.local, level_in_silence(sides));
    else
        io_unmute(sides.local);
    timer_in(&s->timer, MIN(MAX(h.quiet_ms / 100, LOOK_MS_MIN), LOOK_MS_MAX));
}

static void begin_silence(struct conn *c, uint32_t segments)
{
    struct conn_silence *s = c->silence = MEM_NEW(struct conn_silence);

    s->conn = c;
    s->segments = segments;
    task_init(&s->task, c->client.worker->loop, look);
    timer_init(&s->timer, &s->task, N_TIMER);
    timer_in(&s->timer, LOOK_MS_MIN);
}

/* Nothing can be unanswered on a tunnel that is idle and has not been probed. */
static bool awaits_probe(const struct conn *c, int64_t now_ms)
{
    return c->tunnel && now_ms < c->probe_ms && now_ms - c->tunnel->moved_ms > 2 * LIMIT_REPORT_MS;
}

void conns_check_silence(struct worker *w)
{
    int64_t now_ms = loop_now_ms(w->loop);

    for (struct list_node *at = w->conns.next; at != &w->conns; at = at->next) {
        struct conn *c = CONTAINER(at, struct conn, link);
        const struct io *remote = find_sides(c).remote;
        struct peer_liveness h;

        if (!remote || c->silence || awaits_probe(c, now_ms))
            continue;
        h = io_peer_liveness(remote);
        c->probe_ms = now_ms - h.quiet_ms + 1000 * LIMIT_PROBE_AFTER_S;
        if (h.awaits_ack)
            begin_silence(c, h.segments);
    }
}
