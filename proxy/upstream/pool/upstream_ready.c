/* Connections that are kept ready for TCP calls to a far agent.
 *
 * Such a connection has finished its handshake, and has sent no labels yet. The call that takes it
 * waits one round trip for the other agent to confirm it, where a new connection needs two or
 * three. From then on it is an ordinary connection of that call. HTTP has its pools instead.
 *
 * The ALPN protocol is weft-ready-tcp, which has no frames. When a call takes the connection, the
 * client sends ALPN_READY_BYTE. The server returns it, or closes if its rules have changed or the
 * application has stopped. The client's labels and the bytes of the call follow.
 */
#include "proxy/upstream/pool/upstream_peer.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"

#define READY_MAX 4u /* for each peer and worker */

static void on_dialled(struct agent_dial *d)
{
    struct agent_peer *p = d->owner;

    if (!d->is_established || alpn_find(tls_alpn(d->io.tls)).is_kept_ready)
        return;
    p->ready_declined_until_ms = loop_now_ms(p->worker->loop) + PEER_DECLINED_MS;
    agent_dial_close(d);
}

static void prepare(struct agent_peer *p, const struct upstream_target *t,
                    const struct transport *transport)
{
    struct tls *tls = transport_new_tls(p->worker, t, transport, OFFER_READY);
    struct agent_dial *d;

    if (!tls)
        return;
    d = agent_dial_start(p->worker, &p->ready, &p->addr, &t->cluster->probes, tls);
    d->on_done = on_dialled;
    d->owner = p;
}

/* Would a new handshake be the same? */
static bool is_current(const struct agent_dial *d, const struct transport *transport)
{
    return tls_context_of(d->io.tls) ==
               transport->id->client[UPSTREAM_TCP][OFFER_READY][transport->asks_refusal] &&
           !io_is_revoked(&d->io) &&
           loop_wall_ms(d->worker->loop) < tls_peer_not_after_ms(d->io.tls);
}

/* The oldest, so that none stays idle long enough for a firewall to forget it. */
static struct agent_dial *find(struct agent_peer *p, const struct transport *transport)
{
    struct list_node *next;

    for (struct list_node *at = p->ready.next; at != &p->ready; at = next) {
        struct agent_dial *d = CONTAINER(at, struct agent_dial, link);

        next = at->next;
        if (!d->is_established)
            continue;
        if (is_current(d, transport))
            return d;
        agent_dial_close(d);
    }
    return NULL;
}

struct agent_dial *ready_take(struct agent_peer *p, const struct upstream_target *t,
                              const struct transport *transport)
{
    int64_t now_ms = loop_now_ms(p->worker->loop);
    struct agent_dial *d = find(p, transport);
    bool is_called_often = now_ms - p->called_ms < AGENT_DIAL_IDLE_MS;

    p->called_ms = now_ms;
    if (is_called_often && now_ms >= p->ready_declined_until_ms &&
        (d || agent_dials_count(&p->ready) < READY_MAX))
        prepare(p, t, transport);
    return d;
}
