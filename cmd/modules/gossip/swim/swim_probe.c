/* The failure detector. One member is probed at a time: first by a ping; after probe_timeout_ms by
 * three indirect pings and a ping over TCP. Without an ack after probe_ms, scaled by the local
 * health score, the member is suspected.
 *
 * The relay of an indirect ping sends a nack if it gets no ack. Missing nacks indicate a local
 * fault, and raise the health score (Lifeguard).
 */
#include "cmd/modules/gossip/swim/swim_parts.h"

#include "mesh/base/bounded.h"

#define MESSAGE_BYTES 1400u
#define INDIRECT_MAX  8u
#define NACKS_SINCE   4 /* the first protocol version with nacks */
#define STREAMS_SINCE 3

static void send_message(struct swim *s, const struct addr *at, const struct swim_member *to,
                         const struct swim_message *m)
{
    struct buf b;

    buf_init(&b, MESSAGE_BYTES);
    swim_write(&b, m);
    swim_send(s, at, to, buf_str(&b));
    buf_done(&b);
}

static struct swim_message ping_for(const struct swim *s, struct str node, uint32_t sequence)
{
    return (struct swim_message){.type = SWIM_PING,
                                 .sequence = sequence,
                                 .node = node,
                                 .source_node = s->self->name,
                                 .source = s->self->address};
}

/* ---- our own probe ---- */

static void send_ping(struct swim *s, struct swim_member *to)
{
    const struct swim_message ping = ping_for(s, to->name, s->probe.sequence);
    const struct swim_message suspicion = {.type = SWIM_SUSPECT,
                                           .node = to->name,
                                           .from = s->self->name,
                                           .incarnation = to->incarnation};
    struct swim_packet p;
    struct buf b;
    size_t n;

    buf_init(&b, MESSAGE_BYTES);
    swim_write(&b, &ping);
    n = b.n;
    if (to->state == SWIM_IS_SUSPECT) /* so that it can refute at once */
        swim_write(&b, &suspicion);
    swim_packet_init(&p, s->options.overhead_bytes);
    (void)swim_packet_add(&p, str_sub(buf_str(&b), 0, n)); /* an empty packet has room for these */
    (void)swim_packet_add(&p, str_sub(buf_str(&b), n, b.n));
    swim_send_packet(s, &to->address, to, &p);
    buf_done(&b);
}

/* Remove the members that have been dead for `forget_ms`, and shuffle the probe order. */
static void begin_round(struct swim *s)
{
    size_t kept = 0;

    for (size_t i = 0; i < s->count; i++) {
        struct swim_member *m = s->members[i];
        bool is_gone = m->state == SWIM_IS_DEAD || m->state == SWIM_HAS_LEFT;

        if (!is_gone || m == s->self || s->now_ms - m->changed_ms <= s->options.timing.forget_ms) {
            s->members[kept++] = m;
            continue;
        }
        if (m->state == SWIM_IS_DEAD) /* it may return at the same address */
            swim_add_seed(s, &m->address);
        (void)map_del(&s->by_name, m->name);
        swim_free_member(m);
    }
    s->count = kept;
    for (size_t i = kept; i > 1; i--) {
        size_t k = swim_random(s, i);
        struct swim_member *m = s->members[i - 1];

        s->members[i - 1] = s->members[k];
        s->members[k] = m;
    }
    s->next = 0;
}

static struct swim_member *next_target(struct swim *s)
{
    for (size_t tries = 0; tries <= s->count; tries++) {
        struct swim_member *m;

        if (s->next >= s->count)
            begin_round(s);
        m = s->members[s->next++];
        if (m != s->self && (m->state == SWIM_IS_ALIVE || m->state == SWIM_IS_SUSPECT))
            return m;
    }
    return NULL;
}

static void begin_probe(struct swim *s)
{
    const struct swim_timing *t = &s->options.timing;
    struct swim_member *m = next_target(s);

    s->probe_ms = s->now_ms + t->probe_ms;
    if (!m)
        return;
    s->stats.probes++;
    s->probe = (struct swim_probe){.target = m,
                                   .incarnation = m->incarnation,
                                   .sequence = ++s->sequence,
                                   .indirect_ms = s->now_ms + t->probe_timeout_ms,
                                   .end_ms = s->now_ms + t->probe_ms * (s->health + 1)};
    send_ping(s, m);
}

static bool can_relay(const struct swim *s, const struct swim_member *m)
{
    return m != s->self && m != s->probe.target && m->state == SWIM_IS_ALIVE;
}

static void probe_indirectly(struct swim *s)
{
    struct swim_probe *p = &s->probe;
    struct swim_message m = ping_for(s, p->target->name, p->sequence);
    struct swim_member *relays[INDIRECT_MAX];
    size_t count =
        swim_choose(s, can_relay, relays, MIN(s->options.timing.indirect_pings, INDIRECT_MAX));
    struct buf b;

    p->indirect_ms = 0;
    if (p->target->versions[VERSION_MAX] >= STREAMS_SINCE) {
        buf_init(&b, MESSAGE_BYTES);
        swim_write(&b, &m);
        s->options.io.request(s->options.io.arg, &p->target->address, buf_str(&b),
                              p->end_ms - s->now_ms);
        buf_done(&b);
    }
    m.type = SWIM_INDIRECT_PING;
    m.address = p->target->address;
    for (size_t i = 0; i < count; i++) {
        m.wants_nack = relays[i]->versions[VERSION_MAX] >= NACKS_SINCE;
        p->nacks_expected += m.wants_nack;
        send_message(s, &relays[i]->address, relays[i], &m);
    }
}

static void fail_probe(struct swim *s)
{
    struct swim_probe p = s->probe;

    s->probe.target = NULL;
    s->stats.failed_probes++;
    if (p.nacks_expected == 0)
        swim_change_health(s, 1);
    else if (p.nacks < p.nacks_expected)
        swim_change_health(s, (int)(p.nacks_expected - p.nacks));
    s->stats.suspicions +=
        p.target->state == SWIM_IS_ALIVE && p.target->incarnation == p.incarnation;
    swim_declare(s, SWIM_SUSPECT, p.target->name, p.incarnation);
}

/* ---- pings from other members ---- */

static void send_reply(struct swim *s, const struct addr *to, enum swim_type type,
                       uint32_t sequence)
{
    const struct swim_message m = {.type = type, .sequence = sequence};

    send_message(s, to, NULL, &m);
}

static const struct addr *reply_address(const struct addr *from, const struct swim_message *m)
{
    return m->source.family && m->source.port ? &m->source : from;
}

/* A member that is marked dead has sent a ping, so its refutation was lost. A suspect message makes
 * it refute again. */
static void notify_dead_member(struct swim *s, const struct addr *at, struct str name)
{
    const struct swim_member *x = map_get(&s->by_name, name);
    const struct swim_message suspicion = {.type = SWIM_SUSPECT,
                                           .node = name,
                                           .from = s->self->name,
                                           .incarnation = x ? x->incarnation : 0};

    if (x && x != s->self && (x->state == SWIM_IS_DEAD || x->state == SWIM_HAS_LEFT))
        send_message(s, at, NULL, &suspicion);
}

void swim_handle_ping(struct swim *s, const struct addr *from, const struct swim_message *m)
{
    const struct addr *at = reply_address(from, m);

    if (m->node.n > 0 && !str_eq(m->node, s->self->name))
        return;
    send_reply(s, at, SWIM_ACK, m->sequence);
    notify_dead_member(s, at, m->source_node);
}

void swim_handle_indirect_ping(struct swim *s, const struct addr *from,
                               const struct swim_message *m)
{
    struct addr target = m->address;
    struct swim_message ping;

    if (s->relay_count == SWIM_RELAYS_MAX || !target.family)
        return;
    if (target.port == 0)
        target.port = s->self->address.port;
    ping = ping_for(s, m->node, ++s->sequence);
    NEXT_IN(s->relays, s->relay_count) =
        (struct swim_relay){.sequence = ping.sequence,
                            .request_sequence = m->sequence,
                            .to = *reply_address(from, m),
                            .wants_nack = m->wants_nack,
                            .end_ms = s->now_ms + s->options.timing.probe_timeout_ms};
    send_message(s, &target, map_get(&s->by_name, m->node), &ping);
}

static void end_relay(struct swim *s, size_t i, bool is_acked)
{
    struct swim_relay r = s->relays[i];

    s->relays[i] = s->relays[--s->relay_count];
    if (is_acked || r.wants_nack)
        send_reply(s, &r.to, is_acked ? SWIM_ACK : SWIM_NACK, r.request_sequence);
}

/* ---- acks and nacks ---- */

void swim_handle_ack(struct swim *s, uint32_t sequence, bool by_stream)
{
    if (s->probe.target && s->probe.sequence == sequence) {
        s->probe.target = NULL;
        s->stats.tcp_probes += by_stream;
        swim_change_health(s, -1);
        return;
    }
    for (size_t i = 0; i < s->relay_count; i++) {
        if (s->relays[i].sequence == sequence) {
            end_relay(s, i, true);
            return;
        }
    }
}

void swim_handle_nack(struct swim *s, uint32_t sequence)
{
    if (s->probe.target && s->probe.sequence == sequence &&
        s->probe.nacks < s->probe.nacks_expected)
        s->probe.nacks++;
}

/* ---- time ---- */

void swim_probe_turn(struct swim *s)
{
    for (size_t i = s->relay_count; i > 0; i--) {
        if (s->relays[i - 1].end_ms <= s->now_ms)
            end_relay(s, i - 1, false);
    }
    if (s->probe.target && s->probe.indirect_ms && s->probe.indirect_ms <= s->now_ms)
        probe_indirectly(s);
    if (s->probe.target && s->probe.end_ms <= s->now_ms)
        fail_probe(s);
    if (!s->probe.target && s->probe_ms <= s->now_ms && !s->is_leaving)
        begin_probe(s);
}

int64_t swim_probe_due(const struct swim *s)
{
    const struct swim_probe *p = &s->probe;
    int64_t due = !p->target ? s->probe_ms : p->indirect_ms ? p->indirect_ms : p->end_ms;

    if (!p->target && s->is_leaving)
        due = INT64_MAX;
    for (size_t i = 0; i < s->relay_count; i++)
        due = MIN(due, s->relays[i].end_ms);
    return due;
}
