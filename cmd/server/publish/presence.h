/* The presence of hosts. A host without a session may be dead, unreachable from the servers, or
 * briefly stopped. Its endpoints become the last resort and are then withdrawn; finally the host is
 * removed.
 *
 *     connected -> (10 s without a session, or stopped) last resort -> withdraw_after -> withdrawn
 *               -> remove_after -> removed, as by `weft host remove`
 *
 * The last two timers are paused while the lack of contact is more likely the server's fault than
 * the host's (presence_clocks.c).
 *
 * Flow:      each server tells the writer of its sessions. The writer decides the state of each
 *            host (its verdict), and stores each change (absence.h). Every server publishes from
 *            these rows, so a host that moves between servers causes no write.
 * Ownership: server.c owns it. Absence counts only while there is a writer, and is stored, so
 *            neither a pause of the servers nor a jump of the clock removes a host.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "store/records/absence.h"

struct problems;

enum presence { PRESENCE_IN_USE, PRESENCE_LAST_RESORT, PRESENCE_WITHDRAWN, PRESENCE_GONE };

/* time without a session until the host's endpoints become the last resort */
#define PRESENCE_LOST_MS    10000
#define PRESENCE_AWAITED_MS 120000 /* time for hosts to reconnect after the server starts */
/* The hosts of a server that has disappeared, and all hosts after a change of writer, keep their
 * state for this long. */
#define PRESENCE_GRACE_MS 90000
/* Limit (Hosts): Time for which the clocks of withdrawal and removal stop for a silent host, or
 * `leaf_lifetime` if that is longer.
 * If exceeded: They run again. */
#define PRESENCE_HOLD_MS (7ll * 24 * 3600 * 1000)

/* Routes between servers, handled by the session code of every server. Both take "host" and
 * "address", which is the address of a second session of that host. */
/* returns ERR_CONFLICT, or closes the first session */
#define PRESENCE_CONTEST_ROUTE "session.contest"
#define PRESENCE_EVICT_ROUTE   "session.evict" /* closes the second session */
#define PRESENCE_CONTEST_MS    5000

/* The writer's route for "who has the session of this host?". It takes the id of the host, and
 * answers with that of a server, or with nothing. */
#define PRESENCE_WHERE_ROUTE "presence.where"

struct absence {
    int64_t away_ms;
    bool has_left; /* it is known to be gone */
    enum departure how;
    int64_t held_ms; /* the part of away_ms that does not count towards withdrawal and removal */
};
/* The state of a host after this absence. */
enum presence presence_classify(const struct absence *a, int64_t withdraw_ms, int64_t remove_ms);
const char *presence_name(enum presence presence);

/* After the registry is open. */
struct presences *presence_new(struct server_state *s, struct err *err);
void presence_free(struct presences *p); /* NULL is fine */

/* ---- the sessions of this server ---- */

/* `network` is the one that the agent declares, or empty. With `was_stopped`, it has ended its last
 * session by announcing its stop. */
void presence_connected(struct presences *p, struct str host_id, const struct addr *from,
                        struct str network, bool was_stopped);
/* An Envoy has connected, or an agent that appeared to be stopping keeps running. */
void presence_gained(struct presences *p, struct str host_id);
/* The host is known to be leaving, but its session is still open. */
void presence_left(struct presences *p, struct str host_id, enum departure how);
void presence_lost(struct presences *p, struct str host_id);
/* Send pending session changes to the writer now, so that they arrive before the next call to
 * it. */
void presence_report(struct presences *p);

/* ---- the verdicts, on any server ---- */

enum presence presence_of(const struct presences *p, struct str host_id);
/* Return how long the host has been without a session, or -1 if it has one. Servers other than the
 * writer know only their own sessions, and return 0 for a host that is in use. */
int64_t presence_away_ms(const struct presences *p, struct str host_id);
/* True if a server has just started or vanished, and the host has had little time to connect again.
 */
bool presence_is_awaited(const struct presences *p, struct str host_id);
/* Has the agent of a host that is away announced its stop? */
bool presence_has_stopped(const struct presences *p, struct str host_id);
/* True if that agent also announced that the machine is shutting down. */
bool presence_is_shut_down(const struct presences *p, struct str host_id);
/* Is an agent of the host connected, and which network does it declare? Other servers than the
 * writer know their own sessions. */
bool presence_has_agent(const struct presences *p, struct str host_id);
struct str presence_network(const struct presences *p, struct str host_id);
bool presence_is_agentless(const struct presences *p, struct str host_id);    /* likewise */
void presence_count(const struct presences *p, size_t counts[PRESENCE_GONE]); /* active hosts */

/* ---- on the writer ---- */

/* True if the host had a session when it lost its server, and is still expected back. False on
 * other servers. */
bool presence_is_expected(const struct presences *p, struct str host_id);
/* The same, so recently that a running agent may not have tried again yet. */
bool presence_is_reconnecting(const struct presences *p, struct str host_id);
/* Is the host connected, and not from a stop that the store has lost? */
bool presence_has_returned(const struct presences *p, struct str host_id);
/* Return the ID of the server that has the host's authoritative session, which is its oldest. Empty
 * if the host has no session, and on servers other than the writer. */
struct str presence_server_of(const struct presences *p, struct str host_id);
/* False briefly after an election, until the other servers have reported their sessions. */
bool presence_is_complete(const struct presences *p);
/* Note how long ago a caller last reached a host that has no session, and last failed to. INT64_MAX
 * is never. Does nothing on other servers. */
void presence_note_calls(struct presences *p, struct str host_id, int64_t reached_age_ms,
                         int64_t failed_age_ms);
/* Add a note for each reason why the withdrawal and removal timers are paused. */
void presence_add_notes(const struct presences *p, struct problems *out);
/* Store for how long hosts have been away. Does nothing on other servers. */
void presence_save(struct presences *p);
