/* The internals of struct swim, shared by swim.c (interface and dissemination), swim_members.c
 * (member states), swim_probe.c (failure detection) and swim_sync.c (push/pull).
 */
#pragma once

#include "cmd/modules/gossip/swim/swim.h"
#include "cmd/modules/gossip/swim/swim_queue.h"

#define SWIM_RELAYS_MAX 128u /* concurrent indirect pings; further requests are dropped */

/* An indirect ping on behalf of another member. */
struct swim_relay {
    uint32_t sequence, request_sequence; /* of our ping, and of the request */
    struct addr to;
    bool wants_nack;
    int64_t end_ms;
};

struct swim_probe {
    /* NULL: no probe is in progress. Members are removed only between probes. */
    struct swim_member *target;
    uint32_t incarnation; /* of the target, when it began */
    uint32_t sequence;
    int64_t indirect_ms; /* when the indirect probe starts; 0: it has started */
    int64_t end_ms;
    unsigned nacks_expected, nacks; /* nacks expected and received */
};

struct swim_seed {
    struct addr address;
    int64_t since_ms;
};

struct swim {
    struct swim_options options;
    struct swim_member *self;
    struct map by_name;           /* struct swim_member * */
    struct swim_member **members; /* owned, in the order in which they are probed */
    size_t count, cap, next;      /* `next`: the index of the next target */
    struct list_node suspects;
    struct swim_queue broadcasts;
    struct swim_probe probe;
    struct swim_relay relays[SWIM_RELAYS_MAX];
    size_t relay_count;
    struct swim_seed seeds[SWIM_ADDRESSES_MAX];
    size_t seed_count;
    struct swim_stats stats;
    uint64_t random;
    uint32_t sequence;
    unsigned health;
    bool is_leaving;
    const struct addr *sender; /* of the datagram being handled, or NULL */
    /* These use a clock that stops while the process is paused. */
    int64_t now_ms, due_ms, paused_ms;
    int64_t probe_ms, gossip_ms, sync_ms, rejoin_ms; /* the next deadlines */
};

/* swim.c */
size_t swim_random(struct swim *s, size_t below);
void swim_change_health(struct swim *s, int by);
/* Queue a message for dissemination to all members. */
void swim_broadcast(struct swim *s, const struct swim_member *about, struct str message);
/* Send a message, and piggyback the broadcasts that fit. `to` is NULL if only the address is known.
 */
void swim_send(struct swim *s, const struct addr *at, const struct swim_member *to,
               struct str message);
void swim_send_packet(struct swim *s, const struct addr *at, const struct swim_member *to,
                      struct swim_packet *p);
/* Choose up to `max` distinct members at random from those that `fn` accepts. */
typedef bool swim_choice_fn(const struct swim *s, const struct swim_member *m);
size_t swim_choose(struct swim *s, swim_choice_fn *fn, struct swim_member **out, size_t max);
bool swim_is_live_peer(const struct swim *s,
                       const struct swim_member *m); /* alive, and not this member */
void swim_add_seed(struct swim *s, const struct addr *a);

/* swim_members.c; `raw` is the encoded message, which is broadcast again */
struct swim_member *swim_add_self(struct swim *s);
void swim_free_member(struct swim_member *m);
void swim_handle_alive(struct swim *s, const struct swim_message *m, struct str raw);
void swim_handle_suspect(struct swim *s, const struct swim_message *m, struct str raw);
void swim_handle_dead(struct swim *s, const struct swim_message *m, struct str raw);
/* Originate a SWIM_SUSPECT or SWIM_DEAD message. */
void swim_declare(struct swim *s, enum swim_type type, struct str node, uint32_t incarnation);
void swim_suspects_turn(struct swim *s);
int64_t swim_suspects_due(const struct swim *s);
/* Encode a member as SWIM_ALIVE or SWIM_STATE. */
void swim_write_member(struct buf *b, enum swim_type type, const struct swim_member *m);

/* swim_sync.c */
void swim_write_sync(const struct swim *s, bool is_join, struct buf *out);
bool swim_merge(struct swim *s, struct str message);

/* swim_probe.c */
void swim_handle_ping(struct swim *s, const struct addr *from, const struct swim_message *m);
void swim_handle_indirect_ping(struct swim *s, const struct addr *from,
                               const struct swim_message *m);
void swim_handle_ack(struct swim *s, uint32_t sequence, bool by_stream);
void swim_handle_nack(struct swim *s, uint32_t sequence);
void swim_probe_turn(struct swim *s);
int64_t swim_probe_due(const struct swim *s);
