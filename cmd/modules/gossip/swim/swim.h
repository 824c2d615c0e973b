/* Membership and failure detection: SWIM with the Lifeguard extensions, compatible with HashiCorp's
 * memberlist, so that serf can join a pool.
 *
 * Each member probes the others in turn. If a ping gets no ack, three other members ping the target
 * indirectly, and the prober pings it over TCP. If these fail too, the target is suspected, and the
 * suspicion is sent to the target and disseminated to all. The target refutes it, or is declared
 * dead after a timeout that shrinks with each independent confirmation. A member with a bad local
 * health score waits longer before it suspects others.
 *
 * Flow:      messages and the time come in; messages to send and changes go out through struct
 *            swim_io. The sockets and the clock are in gossip.c, so
 *            swim_test.c can run hundreds of members in one process.
 * Ownership: the caller frees a swim. It owns its members, and keeps a dead one for `forget_ms`.
 * Threads:   one.
 * Limits:    SWIM_MEMBERS_MAX; further members are ignored.
 * Units:     *_ms milliseconds of any monotonic clock.
 * Source:    Das, Gupta, Motivala, "SWIM" (2002); Dadgar, Phillips, Currey, "Lifeguard" (2017);
 *            github.com/hashicorp/memberlist.
 */
#pragma once

#include "cmd/modules/gossip/swim/swim_packet.h"
#include "mesh/base/list.h"

/* Limit (Hosts): Hosts in a gossip zone. At most 1000 are recommended.
 * If exceeded: Further hosts are not monitored. */
#define SWIM_MEMBERS_MAX   10000u
#define SWIM_SUSPECTERS    8u /* distinct confirmations that are kept */
#define SWIM_ADDRESSES_MAX 64u

struct swim_timing {
    int64_t probe_ms;         /* the protocol period */
    int64_t probe_timeout_ms; /* for the ack, before the indirect probe */
    int64_t gossip_ms;        /* between gossip rounds, while broadcasts are queued */
    int64_t sync_ms;          /* between push/pull exchanges; longer in large pools */
    int64_t rejoin_ms;        /* between attempts to join a seed */
    int64_t forget_ms;        /* how long a dead member is kept */
    int64_t reclaim_ms;       /* until a dead member's name may move to another address */
    unsigned indirect_pings, gossip_members;
    unsigned sends; /* of a broadcast, times the logarithm of the number of members */
    /* Multipliers: the minimum suspicion timeout is `suspicion` times probe_ms, and the maximum is
     * `suspicion_max` times the minimum. */
    unsigned suspicion, suspicion_max;
    unsigned health_max;
};
extern const struct swim_timing swim_timing; /* the defaults: one probe every half second */

struct swim_member {
    struct str name, meta;
    struct addr address;
    uint8_t versions[SWIM_VERSIONS];
    uint32_t incarnation; /* only the member increments it, to refute a suspicion */
    enum swim_state state;
    int64_t changed_ms; /* when it entered that state */
    /* while it is suspected */
    struct list_node suspects;
    int64_t suspected_ms, dead_ms; /* the start and the end of the suspicion */
    int64_t timeout_min_ms, timeout_max_ms;
    int64_t notify_ms; /* when to notify it of the suspicion */
    /* confirmations that reach the minimum timeout, and suspecters so far */
    unsigned confirmations_max, suspecter_count;
    uint64_t suspecters[SWIM_SUSPECTERS];
};

struct swim_io {
    void (*send)(void *arg, const struct addr *to, struct str payload);
    /* Send a request over a stream. The response goes to swim_receive_response(), and is useless
     * after `within_ms`. */
    void (*request)(void *arg, const struct addr *to, struct str message, int64_t within_ms);
    /* A member's state or address has changed. `before` is SWIM_STATES for a new member. */
    void (*changed)(void *arg, const struct swim_member *m, enum swim_state before);
    void *arg;
};

struct swim_options {
    struct str name;     /* unique in the pool */
    struct addr address; /* where others reach this member */
    struct str meta;
    size_t overhead_bytes; /* what the label and encryption add to a datagram */
    uint64_t seed;         /* for random choices */
    struct swim_timing timing;
    struct swim_io io;
};

struct swim_stats {
    uint64_t probes, failed_probes, tcp_probes; /* answered by TCP alone */
    uint64_t suspicions, deaths;                /* that this member declared */
    uint64_t refutations;                       /* of suspicions about this member */
    uint64_t conflicts; /* a second address claimed the name of a live member */
    uint64_t damaged;   /* malformed packets or messages */
};

struct swim;

struct swim *swim_new(const struct swim_options *o, int64_t now_ms);
void swim_free(struct swim *s); /* NULL is fine */

/* Add a seed address. It is contacted whenever no live member is known at it. */
void swim_add_address(struct swim *s, const struct addr *a, int64_t now_ms);

void swim_receive(struct swim *s, const struct addr *from, struct str payload, int64_t now_ms);
/* Handle a complete, decompressed request from a stream. `answer` gets the response, if there is
 * one. */
void swim_receive_request(struct swim *s, struct str message, struct buf *answer, int64_t now_ms);
void swim_receive_response(struct swim *s, struct str message, int64_t now_ms);

/* Run the timers that are due. If the call is late, the delay does not count: a process that was
 * paused has missed messages, and must not declare others dead. */
void swim_turn(struct swim *s, int64_t now_ms);
int64_t swim_due_ms(const struct swim *s); /* the next turn; any call may change it */

/* Leave gracefully, so that others do not count a failure. Keep calling swim_turn() until
 * swim_has_left() reports that the message has been disseminated. */
void swim_leave(struct swim *s, int64_t now_ms);
bool swim_has_left(const struct swim *s);

const struct swim_member *swim_self(const struct swim *s);
const struct swim_member *swim_find(const struct swim *s, struct str name);
size_t swim_count(const struct swim *s); /* includes this member and the recently dead */
const struct swim_member *swim_at(const struct swim *s, size_t i); /* i < swim_count, in no order */
const struct swim_stats *swim_stats(const struct swim *s);
unsigned swim_health(const struct swim *s); /* Lifeguard's local health score; 0 is healthy */
