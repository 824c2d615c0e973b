/* A new agent takes over from the old one without losing a connection: at a restart of the unit, at
 * an upgrade, and with `weft agent run --replace`.
 *
 *     new agent      old agent
 *     release   ->   notes it, and will refuse one before VERSION_OLDEST_PEER
 *     hello     ->   agrees after a stop that is a restart (master.h), or with --replace. If it is
 *                    stopping, it replies "wait", and the new agent starts when it has ended.
 *     take      ->   saves its state, then passes its listening sockets, the owner of the capture
 *                    table, and its ticket keys. If the new agent fails from here up to "serving",
 *                    the old one goes on as before.
 *     serving   ->   has its callers move their streams off shared connections. Then it leaves the
 *                    server, stops accepting, and serves its open connections. If it has
 *                    a newer revision than at "take", it saves that and replies "yes changed".
 *     state     ->   loads the saved state, and evaluates its connections against it
 *     unsaved   ->   the same as "state", if the disk lacks the configuration
 *     confirm   ->   replies. Packets are handled in order, so that confirms the one before.
 *     callers   ->   sends all "callers" again (predecessor_callers.h), and with the text "counts"
 *                    its "counts" from now on (predecessor_counts.h)
 *     drain     ->   takes this step of `weft drain` at a port (predecessor_drain.h)
 *     end       ->   closes the connections to a name whose role is lost (likewise)
 *     version   ->   replies with its release (predecessor.h)
 *     activity  ->   replies whether it has requests in progress (likewise)
 *     (end)     ->   drains and ends, since no stop or new rule could reach it any more
 *
 * Each "yes", "state" and "unsaved" carries the files that the disk has not taken (unsaved.h).
 *
 * The old agent obeys commands until "serving", and saves their effect before it acknowledges them.
 * The new agent therefore reads those files again after "serving", before it takes any command.
 *
 * During a restart the old agent serves until a successor does, however often that fails to start,
 * or until the unit is stopped. systemd then closes the descriptor that the agent stored with it.
 *
 * Flow:      the agents use a Unix socket beside that of the pages. A packet has a command,
 *            optional text, and descriptors. Unknown commands are ignored, so that versions may
 *            differ.
 * Access:    the agent's own user, and root.
 * Ownership: struct agent has one.
 * Threads:   the control thread. The new agent blocks up to HANDOVER_WAIT_MS for each reply.
 */
#pragma once

#include "cmd/agent/state/state.h"
#include "mesh/base/base.h"
#include "mesh/base/err.h"

#define HANDOVER_WAIT_MS 10000
/* Limit (Proxy): Wait of a restart for callers to move their streams off shared connections.
 * If exceeded: The remaining streams share their connections until they end. This is logged. */
#define HANDOVER_MOVE_MS      3000
#define HANDOVER_SYNC_MS      5000
#define HANDOVER_PREDECESSORS 8u /* with open connections; one more ends the oldest */

struct handover;
struct predecessor;
struct report;

/* What a handover asks of the running agent. */
struct handover_hooks {
    void (*save_state)(struct agent *a);
    /* Apply the configuration that the successor has saved. */
    int (*load_state)(struct agent *a, struct err *err);
    /* The predecessor has retired. Read again whatever a command to it may have changed. */
    void (*catch_up)(struct agent *a);
    /* Stop watching the capture rules, which are about to be lent. */
    void (*unwatch_capture)(struct agent *a);
    /* The successor has failed before it served: take the rules back. */
    void (*resume)(struct agent *a);
    /* The successor serves, with or without capture rules: keep only the open connections. */
    void (*retire)(struct agent *a, bool is_captured);
    /* The successor is stopping: drain the connections of this retired agent. */
    void (*end_soon)(struct agent *a);
    void (*stop)(struct agent *a);
    /* handover_is_syncing() has become false. */
    void (*synced)(struct agent *a);
};

/* ---- the new agent, in this order ---- */

/* Contact a running agent, if there is one. ERR_CONFLICT: it does not hand over. A hung agent is
 * killed if this one is to replace it. */
struct handover *handover_connect(struct agent_state *a, const struct handover_hooks *hooks,
                                  bool replace, struct err *err) MUST_USE;
/* Receive the sockets into a->inherited. Without a predecessor, this and the following calls do
 * nothing. */
int handover_take(struct handover *h, struct err *err) MUST_USE;
/* Return true while a predecessor serves, and would continue if this agent failed. */
bool handover_is_taking(const struct handover *h);
int handover_owner(struct handover *h);    /* for capture_inherit(); the caller closes it */
void handover_tickets(struct handover *h); /* loads them into the proxy */
/* Retire the predecessor and listen for a successor, once everything but the session is open. If a
 * stop is pending, the predecessor continues instead. */
void handover_serving(struct handover *h, struct report *report);
void handover_state(struct handover *h); /* tell predecessors to load the saved state */

/* The rules have changed, and predecessors still enforce the old ones. Returns false if there are
 * none. Otherwise save the configuration, then call handover_config_saved(). A predecessor that
 * has not confirmed it within HANDOVER_SYNC_MS is made to end. */
bool handover_begin_sync(struct handover *h);
void handover_config_saved(struct handover *h);
bool handover_is_syncing(const struct handover *h);
/* Have the predecessors take a step of a drain. PORT_COUNT returns the sum of their last replies.
 */
unsigned handover_step_port(struct handover *h, enum port_step step, uint16_t port);
void handover_end_named(struct handover *h, uint64_t key, bool ends_http); /* proxy_end_named() */
/* Return the set of enum activity of the predecessors by their last replies, and ask again. */
unsigned handover_activity(struct handover *h);
/* `index` is below HANDOVER_PREDECESSORS. NULL: that place is free. */
const struct predecessor *handover_predecessor(const struct handover *h, size_t index);
/* End them at once. When merely told to stop, they wait for their idle connections. */
void handover_kill_predecessors(struct handover *h);

/* ---- the old agent ---- */

/* Return true while a successor is starting and holds the capture rules. */
bool handover_has_lent(const struct handover *h);
/* Send the changes of open plaintext connections and of the metrics to the successor. */
void handover_report(struct handover *h);
/* This agent begins to stop, and so hands nothing over any more. */
void handover_stopping(struct handover *h);
/* NULL is fine. */
void handover_free(struct handover *h);
/* Tell the predecessors to stop too. Returns false while any still runs. */
bool handover_end_predecessors(struct handover *h);

/* Ask the agent at this socket to wait for its successor and to dismiss its master. A hung agent is
 * killed. */
int handover_request_await(const char *agent_socket, struct err *err) MUST_USE;
