/* Limits on the idle time, age and requests of a connection. After a swap, open connections get the
 * new limits of their cluster.
 */
#include <string.h>

#include "mesh/base/limits.h"
#include "proxy/upstream/upstream_parts.h"

static const struct tcp_probes default_probes = {.is_on = true,
                                                 .after_s = LIMIT_PROBE_AFTER_S,
                                                 .every_s = LIMIT_PROBE_EVERY_S,
                                                 .count = LIMIT_PROBES};

/* Few others can use a connection that shows one caller. That of a login ends with its client. */
struct connection_limits limits_of(const struct cluster *c, const struct pool *p)
{
    const bool has_login = p && p->client_id, has_caller = p && p->has_caller && !has_login;
    int64_t idle_ms = c->http_idle_ms > 0 ? c->http_idle_ms : LIMIT_IDLE_MS;

    return (struct connection_limits){
        .idle_ms = has_caller ? MIN(idle_ms, (int64_t)LIMIT_CALLER_IDLE_MS) : idle_ms,
        .age_ms_max = c->age_ms_max,
        .probe_every_ms = c->http2_probe_every_ms,
        .probe_within_ms = c->http2_probe_within_ms,
        .connections_max = c->limits.connections,
        .requests_max = has_login ? 0 : c->requests_per_connection,
        .streams_max = c->streams_per_connection};
}

void limits_probe(struct io *io, const struct tcp_probes *configured, const struct addr *to)
{
    const struct tcp_probes *p = configured->is_on ? configured : &default_probes;

    if (configured->is_on || !addr_is_loopback(to))
        io_probe(io, (int)p->after_s, (int)p->every_s, (int)p->count);
}

void limits_start(struct upstream *u)
{
    if (u->limits.age_ms_max > 0)
        timer_in(&u->timer, MAX(u->ready_ms + u->limits.age_ms_max - loop_now_ms(u->worker->loop),
                                (int64_t)0));
    else
        timer_stop(&u->timer);
    u->codec->idle_ms_max = u->limits.idle_ms;
    if (u->http2 && u->limits.probe_every_ms > 0)
        http2_probe(u->http2, u->limits.probe_every_ms, u->limits.probe_within_ms);
}

/* Make the codec recompute its deadlines. */
static void wake_codec(struct upstream *u)
{
    if (u->http2)
        http2_probe(u->http2, u->limits.probe_every_ms, u->limits.probe_within_ms);
    else
        timer_in(&u->http1.timer, 0);
}

void limits_renew(struct upstream *u, const struct cluster *c)
{
    struct connection_limits now = limits_of(c, u->pool);

    if (memcmp(&now, &u->limits, sizeof(now)) == 0)
        return;
    u->limits = now;
    if (u->state != UPSTREAM_READY || !u->codec || u->codec->draining)
        return;
    limits_start(u);
    wake_codec(u);
    pool_settle(u);
    if (now.requests_max > 0 && u->codec->requests >= now.requests_max)
        codec_drain(u->codec);
}
