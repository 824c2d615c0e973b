/* A TLS connection to another agent that is made in the background, for a stream that moves to
 * another connection, for a call whose kept connection does not answer, or as a spare for later
 * calls.
 *
 * Flow:      agent_dial_start connects, performs the handshake, and calls `on_done`. An established
 *            connection then waits until its owner moves the io away, and closes if the peer sends
 *            anything.
 * Ownership: a dial is in its owner's list, and leaves it when it closes. A failed one closes
 *            itself after `on_done`, and so does one that has no `on_done` any more.
 */
#pragma once

#include "proxy/upstream/cluster.h"
#include "proxy/wire/io.h"
#include "proxy/worker/worker.h"

#define AGENT_DIAL_IDLE_MS 60000 /* how long an established connection waits to be taken */

struct agent_dial;
struct agent_peer;

/* Called once, from the dial's task. It may close the dial. */
typedef void agent_dial_fn(struct agent_dial *d);

struct agent_dial {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node link;
    struct worker *worker;
    struct io io;
    agent_dial_fn *on_done;
    void *owner;
    struct agent_peer *peer; /* the owner's, like stream_id */
    uint32_t stream_id;
    int64_t promoted_ms; /* the promotion time that the other agent reported to a probe; else 0 */
    bool is_established, is_held;
};

/* Takes `tls`. The caller sets `on_done` and `owner`. */
struct agent_dial *agent_dial_start(struct worker *w, struct list_node *list, const struct addr *to,
                                    const struct tcp_probes *probes, struct tls *tls);
/* Call during on_done. The dial then no longer closes by itself, so the owner may keep a pointer to
 * it. */
void agent_dial_hold(struct agent_dial *d);
void agent_dial_close(struct agent_dial *d);
void agent_dials_close(struct list_node *list);
size_t agent_dials_count(const struct list_node *list);
