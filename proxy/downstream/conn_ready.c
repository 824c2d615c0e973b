/* A connection that another agent keeps ready for a call (proxy/upstream/pool/upstream_ready.c).
 *
 * It is confirmed only if a new connection would fare the same. Otherwise it is closed, and the
 * caller connects anew.
 */
#include "proxy/downstream/conn_parts.h"

#include <limits.h>

/* A port that a NAT rule serves never has a socket, so a missing one counts only where one has been
 * seen. That is remembered for the port: the application may stop during a handshake. */
bool conn_has_lost_application(struct conn *c)
{
    struct worker *w = c->client.worker;
    const struct addr *at = &c->client.info.original;
    atomic_uchar *seen = &w->proxy->listened_ports[at->port / CHAR_BIT];
    unsigned char bit = (unsigned char)(1u << at->port % CHAR_BIT);
    struct err err;

    if (c->client.socket != SOCKET_INBOUND)
        return false;
    if (sockdiag_has_listener(&w->sockets, at, &err) <= 0)
        return (atomic_load(seen) & bit) != 0;
    atomic_fetch_or(seen, bit);
    return false;
}

enum conn_state conn_start_ready(struct conn *c)
{
    (void)conn_has_lost_application(c); /* notes that one listens */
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
    if (step != IO_OK || conn_has_lost_application(c))
        return conn_end(c, OUTCOME_TUNNEL_DONE);
    bytes_done(&c->first);
    (void)io_write_str(c->io, STR(ALPN_READY_BYTE)); /* a failure shows at the next read */
    c->started_ms = loop_now_ms(w->loop);
    c->started_wall_ms = loop_wall_ms(w->loop);
    return CONN_LABELS;
}
