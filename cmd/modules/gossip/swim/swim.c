#include "cmd/modules/gossip/swim/swim_parts.h"

#include <math.h>

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"

#define SYNC_BYTES (4u << 20)
#define ALONE_MS   1000             /* between join attempts while no other member is known */
#define SEED_MS    (72 * 3600000ll) /* a seed is dropped after this long */
#define LARGE      32u              /* above this many members, push/pull slows down */
#define PAUSE_MS   250              /* a longer delay counts as a pause of the process */

const struct swim_timing swim_timing = {.probe_ms = 500,
                                        .probe_timeout_ms = 200,
                                        .gossip_ms = 100,
                                        .sync_ms = 30000,
                                        .rejoin_ms = 15000,
                                        .forget_ms = 30000,
                                        .reclaim_ms = 0,
                                        .indirect_pings = 3,
                                        .gossip_members = 3,
                                        .sends = 4,
                                        .suspicion = 4,
                                        .suspicion_max = 6,
                                        .health_max = 8};

/* ---- helpers ---- */

size_t swim_random(struct swim *s, size_t below)
{
    return below ? (size_t)(random_next(&s->random) % below) : 0;
}

void swim_change_health(struct swim *s, int by)
{
    int health = (int)s->health + by, most = (int)s->options.timing.health_max - 1;

    s->health = (unsigned)MAX(0, MIN(health, most));
}

bool swim_is_live_peer(const struct swim *s, const struct swim_member *m)
{
    return m != s->self && m->state == SWIM_IS_ALIVE;
}

/* This is reservoir sampling. */
size_t swim_choose(struct swim *s, swim_choice_fn *fn, struct swim_member **out, size_t max)
{
    size_t seen = 0;

    for (size_t i = 0; i < s->count; i++) {
        size_t at;

        if (!fn(s, s->members[i]))
            continue;
        at = seen < max ? seen : swim_random(s, seen + 1);
        seen++;
        if (at < max)
            out[at] = s->members[i];
    }
    return MIN(seen, max);
}

/* ---- sending ---- */

static unsigned retransmit_limit(const struct swim *s)
{
    return s->options.timing.sends * (unsigned)ceil(log10((double)s->count + 1));
}

void swim_send_packet(struct swim *s, const struct addr *at, const struct swim_member *to,
                      struct swim_packet *p)
{
    struct buf b;

    swim_queue_fill(&s->broadcasts, retransmit_limit(s), p);
    if (p->count == 0)
        return;
    buf_init(&b, SWIM_PACKET_BYTES);
    swim_packet_write(p, to && to->versions[VERSION_MAX] >= 5, &b); /* version 5 has checksums */
    s->options.io.send(s->options.io.arg, at, buf_str(&b));
    buf_done(&b);
}

void swim_send(struct swim *s, const struct addr *at, const struct swim_member *to,
               struct str message)
{
    struct swim_packet p;

    swim_packet_init(&p, s->options.overhead_bytes);
    if (swim_packet_add(&p, message))
        swim_send_packet(s, at, to, &p);
}

void swim_broadcast(struct swim *s, const struct swim_member *about, struct str message)
{
    struct swim_packet p;

    swim_packet_init(&p, s->options.overhead_bytes);
    if (message.n > swim_packet_room(&p)) /* the sender had less overhead */
        return;
    swim_queue_add(&s->broadcasts, about->name, message);
    s->gossip_ms = MAX(s->gossip_ms, s->now_ms);
}

static bool is_gossip_target(const struct swim *s, const struct swim_member *m)
{
    return m != s->self &&
           (m->state == SWIM_IS_ALIVE || m->state == SWIM_IS_SUSPECT || m->state == SWIM_IS_DEAD);
}

/* Dead members are gossiped to until they are removed, so that they can refute. */
static void gossip(struct swim *s)
{
    struct swim_member *to[8];
    size_t count =
        swim_choose(s, is_gossip_target, to, MIN(s->options.timing.gossip_members, COUNT(to)));

    if (count == 0) { /* a new member gets the state by push/pull */
        swim_queue_done(&s->broadcasts);
        swim_queue_init(&s->broadcasts);
    }
    for (size_t i = 0; i < count && !swim_queue_is_empty(&s->broadcasts); i++) {
        struct swim_packet p;

        swim_packet_init(&p, s->options.overhead_bytes);
        swim_send_packet(s, &to[i]->address, to[i], &p);
    }
    s->gossip_ms = s->now_ms + s->options.timing.gossip_ms;
}

static void start_push_pull(struct swim *s, const struct addr *at, bool is_join)
{
    struct buf b;

    buf_init(&b, SYNC_BYTES);
    swim_write_sync(s, is_join, &b);
    s->options.io.request(s->options.io.arg, at, buf_str(&b), s->options.timing.probe_ms * 20);
    buf_done(&b);
}

static void push_pull_with_one(struct swim *s)
{
    struct swim_member *m;
    unsigned times =
        s->count <= LARGE ? 1 : (unsigned)ceil(log2((double)s->count) - log2(LARGE)) + 1;

    if (swim_choose(s, swim_is_live_peer, &m, 1))
        start_push_pull(s, &m->address, false);
    s->sync_ms = s->now_ms + s->options.timing.sync_ms * times;
}

/* ---- seeds ---- */

void swim_add_seed(struct swim *s, const struct addr *a)
{
    size_t at = 0;

    if (!a->family || addr_eq(a, &s->self->address))
        return;
    while (at < s->seed_count && !addr_eq(&s->seeds[at].address, a))
        at++;
    if (at == SWIM_ADDRESSES_MAX)
        at = swim_random(s, at);
    else if (at == s->seed_count)
        s->seed_count++;
    s->seeds[at] = (struct swim_seed){*a, s->now_ms};
}

static bool has_live_member(const struct swim *s, const struct addr *a)
{
    for (size_t i = 0; i < s->count; i++) {
        if (s->members[i]->state == SWIM_IS_ALIVE && addr_eq(&s->members[i]->address, a))
            return true;
    }
    return false;
}

static size_t count_others(const struct swim *s)
{
    size_t n = 0;

    for (size_t i = 0; i < s->count; i++)
        n += swim_is_live_peer(s, s->members[i]);
    return n;
}

/* Every member does this, so each does it less often in a large pool. */
static void rejoin_seed(struct swim *s)
{
    const struct addr *lost[SWIM_ADDRESSES_MAX];
    size_t count = 0, others = count_others(s);

    for (size_t i = s->seed_count; i > 0; i--) {
        struct swim_seed *p = &s->seeds[i - 1];

        if (s->now_ms - p->since_ms > SEED_MS && others > 0)
            *p = s->seeds[--s->seed_count];
    }
    for (size_t i = 0; i < s->seed_count; i++) {
        if (!has_live_member(s, &s->seeds[i].address))
            NEXT_IN(lost, count) = &s->seeds[i].address;
    }
    if (count > 0 && (others <= count || swim_random(s, others) < count))
        start_push_pull(s, lost[swim_random(s, count)], true);
    s->rejoin_ms = s->now_ms + (others > 0 ? s->options.timing.rejoin_ms
                                           : MIN(s->options.timing.rejoin_ms, ALONE_MS));
}

/* ---- time ---- */

static int64_t find_due(const struct swim *s)
{
    int64_t due = MIN(MIN(swim_probe_due(s), swim_suspects_due(s)), MIN(s->sync_ms, s->rejoin_ms));

    return swim_queue_is_empty(&s->broadcasts) ? due : MIN(due, s->gossip_ms);
}

static void advance_clock(struct swim *s, int64_t now_ms)
{
    int64_t late = now_ms - s->paused_ms - s->due_ms;

    if (late > PAUSE_MS)
        s->paused_ms += late;
    s->now_ms = MAX(s->now_ms, now_ms - s->paused_ms);
}

void swim_turn(struct swim *s, int64_t now_ms)
{
    advance_clock(s, now_ms);
    swim_probe_turn(s);
    swim_suspects_turn(s);
    if (s->sync_ms <= s->now_ms && !s->is_leaving)
        push_pull_with_one(s);
    if (s->rejoin_ms <= s->now_ms && !s->is_leaving)
        rejoin_seed(s);
    if (s->gossip_ms <= s->now_ms && !swim_queue_is_empty(&s->broadcasts))
        gossip(s);
    s->due_ms = find_due(s);
}

int64_t swim_due_ms(const struct swim *s)
{
    return s->due_ms + s->paused_ms;
}

/* ---- input ---- */

static void handle_message(void *arg, const struct swim_message *m, struct str raw)
{
    struct swim *s = arg;

    switch (m->type) {
    case SWIM_PING:
        swim_handle_ping(s, s->sender, m);
        return;
    case SWIM_INDIRECT_PING:
        swim_handle_indirect_ping(s, s->sender, m);
        return;
    case SWIM_ACK:
        swim_handle_ack(s, m->sequence, false);
        return;
    case SWIM_NACK:
        swim_handle_nack(s, m->sequence);
        return;
    case SWIM_ALIVE:
        swim_handle_alive(s, m, raw);
        return;
    case SWIM_SUSPECT:
        swim_handle_suspect(s, m, raw);
        return;
    case SWIM_DEAD:
        swim_handle_dead(s, m, raw);
        return;
    case SWIM_SYNC: /* these are valid only in streams */
    case SWIM_USER:
    case SWIM_ERROR:
    case SWIM_COMPOUND: /* and these are envelopes */
    case SWIM_COMPRESSED:
    case SWIM_ENCRYPTED:
    case SWIM_CRC:
    case SWIM_STATE:
    case SWIM_TYPES:
        s->stats.damaged++;
        return;
    }
}

void swim_receive(struct swim *s, const struct addr *from, struct str payload, int64_t now_ms)
{
    advance_clock(s, now_ms);
    s->sender = from;
    s->stats.damaged += !swim_packet_read(payload, handle_message, s);
    s->sender = NULL;
    s->due_ms = find_due(s);
}

void swim_receive_request(struct swim *s, struct str message, struct buf *answer, int64_t now_ms)
{
    struct swim_message m;
    struct str rest = message;

    advance_clock(s, now_ms);
    if (swim_read(&rest, &m) != MSGPACK_OK) {
        s->stats.damaged++;
    } else if (m.type == SWIM_PING && (m.node.n == 0 || str_eq(m.node, s->self->name))) {
        const struct swim_message ack = {.type = SWIM_ACK, .sequence = m.sequence};

        swim_write(answer, &ack);
    } else if (m.type == SWIM_SYNC) {
        swim_write_sync(s, m.is_join, answer);
        s->stats.damaged += !swim_merge(s, message);
    }
    s->due_ms = find_due(s);
}

void swim_receive_response(struct swim *s, struct str message, int64_t now_ms)
{
    struct swim_message m;
    struct str rest = message;

    advance_clock(s, now_ms);
    if (swim_read(&rest, &m) != MSGPACK_OK)
        s->stats.damaged++;
    else if (m.type == SWIM_ACK)
        swim_handle_ack(s, m.sequence, true);
    else if (m.type == SWIM_SYNC)
        s->stats.damaged += !swim_merge(s, message);
    s->due_ms = find_due(s);
}

/* ---- lifetime ---- */

struct swim *swim_new(const struct swim_options *o, int64_t now_ms)
{
    struct swim *s = MEM_NEW(struct swim);

    s->options = *o;
    s->random = o->seed;
    s->now_ms = now_ms;
    map_init(&s->by_name);
    list_init(&s->suspects);
    swim_queue_init(&s->broadcasts);
    (void)swim_add_self(s);
    s->probe_ms = now_ms + (int64_t)swim_random(s, (size_t)o->timing.probe_ms);
    s->sync_ms = now_ms + (int64_t)swim_random(s, (size_t)o->timing.sync_ms);
    s->rejoin_ms = now_ms;
    s->due_ms = now_ms;
    return s;
}

void swim_free(struct swim *s)
{
    if (!s)
        return;
    for (size_t i = 0; i < s->count; i++)
        swim_free_member(s->members[i]);
    mem_free(s->members);
    map_done(&s->by_name);
    swim_queue_done(&s->broadcasts);
    mem_free(s);
}

void swim_add_address(struct swim *s, const struct addr *a, int64_t now_ms)
{
    advance_clock(s, now_ms);
    swim_add_seed(s, a);
    if (count_others(s) == 0)
        s->rejoin_ms = s->now_ms;
    s->due_ms = find_due(s);
}

void swim_leave(struct swim *s, int64_t now_ms)
{
    advance_clock(s, now_ms);
    s->is_leaving = true;
    swim_declare(s, SWIM_DEAD, s->self->name, s->self->incarnation);
    s->due_ms = find_due(s);
}

bool swim_has_left(const struct swim *s)
{
    return s->is_leaving &&
           (!swim_queue_has(&s->broadcasts, s->self->name) || count_others(s) == 0);
}

const struct swim_member *swim_self(const struct swim *s)
{
    return s->self;
}

const struct swim_member *swim_find(const struct swim *s, struct str name)
{
    return map_get(&s->by_name, name);
}

size_t swim_count(const struct swim *s)
{
    return s->count;
}

const struct swim_member *swim_at(const struct swim *s, size_t i)
{
    return s->members[i];
}

const struct swim_stats *swim_stats(const struct swim *s)
{
    return &s->stats;
}

unsigned swim_health(const struct swim *s)
{
    return s->health;
}
