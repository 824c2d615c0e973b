/* What a worker knows and keeps of another agent, under one transport key. Connections are
 * therefore never shared between identities or services.
 *
 * Flow:      upstream_peer.c chooses how a call travels (docs/explanations/agent-connections.md):
 *            as a stream of a shared connection (upstream_mux.c), on a connection that was kept
 *            ready (upstream_ready.c), or on a new one. Calls through another network's gateway
 *            share no connection, because a gateway balances only connections.
 * Ownership: the worker's. A peer outlives all that is in its lists.
 */
#pragma once

#include "proxy/upstream/pool/agent_dial.h"
#include "proxy/upstream/pool/sharing.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/path.h"

/* time until a peer is asked again for a feature that it did not offer */
#define PEER_DECLINED_MS 600000

struct agent_peer {
    struct worker *worker;
    struct addr addr;
    struct sharing sharing;
    /* upstream_mux.c's */
    struct list_node carriers;
    uint32_t rtt_us; /* at the last sample */
    int64_t declined_until_ms;
    int64_t widening_until_ms; /* a further shared connection is being made */
    /* upstream_ready.c's */
    struct list_node ready; /* struct agent_dial, also while it connects */
    int64_t ready_declined_until_ms, called_ms;
    /* upstream_peer.c's */
    struct list_node second_dials;
};

/* ---- upstream_peer.c ---- */

/* New calls get connections of their own for a while, and streams move when they carry data. */
void peer_pause_sharing(struct agent_peer *p, const char *why);

/* ---- upstream_mux.c ---- */

/* Make u->io a stream of an existing connection. False: a new connection is needed. */
bool carriers_take_stream(struct agent_peer *p, struct upstream *u, const struct upstream_target *t,
                          const struct transport *transport);
/* The peer of u->io has agreed to multiplex: keep the connection, and make u->io a stream. Returns
 * false if the stream is on another connection, which was ready first. */
bool carriers_add(struct agent_peer *p, struct upstream *u, const struct upstream_target *t,
                  const struct transport *transport);
void carriers_retire(struct agent_peer *p);
void carriers_revoke(struct agent_peer *p);
void carriers_sweep(struct agent_peer *p);
void carriers_close(struct agent_peer *p);

/* ---- upstream_ready.c ---- */

/* For a TCP call to a distant peer: open a connection in advance for a later call, and return a
 * ready one for this call if there is one. */
struct agent_dial *ready_take(struct agent_peer *p, const struct upstream_target *t,
                              const struct transport *transport);
