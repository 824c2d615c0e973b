/* A connection that another agent keeps ready for a later call (proxy/upstream/upstream_ready.c).
 *
 * It is confirmed only if a new connection would fare the same. Otherwise it is closed, and the
 * caller connects anew.
 */
#include "proxy/downstream/conn_parts.h"

static bool has_application(struct conn *c)
{
    struct err err;

    return sockdiag_has_listener(&c->client.worker->sockets, &c->client.info.original, &err) > 0;
}

enum conn_state conn_start_ready(struct conn *c)
{
    c->had_application = c->client.socket == SOCKET_INBOUND && has_application(c);
    return CONN_READY;
}

enum conn_state conn_on_ready(struct conn *c)
{
    struct worker *w = c->client.worker;
    enum io_step step;
    size_t n;

    if (c->timed_out || !worker_has_snap(w, c->snap) || !conn_is_current(c, c->io->tls))
        return conn_end(c, OUTCOME_TUNNEL_DONE);
    step = io_read(c->io, &c->first, 1, &n);
    if (step == IO_AGAIN)
        return CONN_READY;
    if (step != IO_OK || (c->had_application && !has_application(c)))
        return conn_end(c, OUTCOME_TUNNEL_DONE);
    bytes_done(&c->first);
    (void)io_write_str(c->io, STR(ALPN_READY_BYTE)); /* a failure shows at the next read */
    c->started_ms = loop_now_ms(w->loop);
    c->started_wall_ms = loop_wall_ms(w->loop);
    return CONN_LABELS;
}
