/* The state of each member. The message with the higher incarnation wins; at equal incarnations,
 * dead overrides suspect, and suspect overrides alive. Only the member itself increments its
 * incarnation, to refute.
 */
#include <math.h>

#include "cmd/modules/gossip/swim/swim_parts.h"
#include "mesh/base/array.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"

#define MESSAGE_BYTES 1400u

void swim_free_member(struct swim_member *m)
{
    str_free(m->name);
    str_free(m->meta);
    mem_free(m);
}

/* Insert at a random position of the probe order, as SWIM does, so that new members are probed as
 * soon as old ones. */
static struct swim_member *add_member(struct swim *s, struct str name)
{
    struct swim_member *m = MEM_NEW(struct swim_member);
    size_t at;

    ARRAY_RESERVE(s->members, s->count, s->cap);
    m->name = str_copy(name);
    m->state = SWIM_IS_DEAD;
    list_init(&m->suspects);
    (void)map_put(&s->by_name, name, m); /* the name is new */
    at = swim_random(s, s->count + 1);
    s->members[s->count] = m;
    s->members[s->count++] = s->members[at];
    s->members[at] = m;
    return m;
}

static void set_state(struct swim *s, struct swim_member *m, enum swim_state state,
                      enum swim_state before)
{
    if (m->state != state) {
        m->state = state;
        m->changed_ms = s->now_ms;
    }
    if (state != SWIM_IS_SUSPECT)
        list_remove(&m->suspects);
    s->options.io.changed(s->options.io.arg, m, before);
}

void swim_write_member(struct buf *b, enum swim_type type, const struct swim_member *m)
{
    struct swim_message out = {.type = type,
                               .node = m->name,
                               .address = m->address,
                               .meta = m->meta,
                               .incarnation = m->incarnation,
                               .state = m->state};

    memcpy(out.versions, m->versions, sizeof(out.versions));
    swim_write(b, &out);
}

static void broadcast_alive(struct swim *s)
{
    struct buf b;

    buf_init(&b, MESSAGE_BYTES);
    swim_write_member(&b, SWIM_ALIVE, s->self);
    swim_broadcast(s, s->self, buf_str(&b));
    buf_done(&b);
}

struct swim_member *swim_add_self(struct swim *s)
{
    /* memberlist protocol 1 to 5, speaking 2; delegate 2 to 5, speaking 5, which serf requires. */
    static const uint8_t versions[SWIM_VERSIONS] = {1, 5, 2, 2, 5, 5};
    struct swim_member *m = add_member(s, s->options.name);

    s->self = m;
    m->address = s->options.address;
    m->meta = str_copy(s->options.meta);
    m->incarnation = 1;
    memcpy(m->versions, versions, sizeof(versions));
    m->state = SWIM_IS_ALIVE;
    m->changed_ms = s->now_ms;
    broadcast_alive(s);
    return m;
}

/* ---- alive ---- */

static void send_alive(struct swim *s, const struct swim_member *accuser)
{
    struct buf b;

    buf_init(&b, MESSAGE_BYTES);
    swim_write_member(&b, SWIM_ALIVE, s->self);
    swim_send(s, &accuser->address, accuser, buf_str(&b));
    buf_done(&b);
}

/* Refute a suspicion by broadcast, and directly to the accuser. An accuser that repeats it has
 * missed the refutation. */
static void refute(struct swim *s, const struct swim_message *m)
{
    const struct swim_member *accuser = map_get(&s->by_name, m->from);
    bool is_new = m->incarnation >= s->self->incarnation;

    if (is_new) {
        s->self->incarnation = m->incarnation + 1;
        s->stats.refutations++;
        swim_change_health(s, 1);
        broadcast_alive(s);
    }
    if (accuser && accuser != s->self &&
        (is_new || (s->sender && addr_eq(s->sender, &accuser->address))))
        send_alive(s, accuser);
}

static bool is_valid_alive(const struct swim_message *m)
{
    const uint8_t *v = m->versions;

    return m->node.n > 0 && m->address.family && m->address.port &&
           (!m->has_versions || (v[VERSION_MIN] > 0 && v[VERSION_MIN] <= v[VERSION_MAX]));
}

/* An earlier or a concurrent process may have used this member's name. */
static void handle_alive_self(struct swim *s, const struct swim_message *m)
{
    struct swim_member *self = s->self;

    if (s->is_leaving || m->incarnation < self->incarnation)
        return;
    if (!addr_eq(&m->address, &self->address)) {
        s->stats.conflicts++;
        return;
    }
    if (m->incarnation > self->incarnation || !str_eq(m->meta, self->meta) ||
        memcmp(m->versions, self->versions, sizeof(self->versions)) != 0)
        refute(s, m);
}

static bool may_move(const struct swim *s, const struct swim_member *m)
{
    return m->state == SWIM_HAS_LEFT ||
           (m->state == SWIM_IS_DEAD && s->now_ms - m->changed_ms >= s->options.timing.reclaim_ms);
}

static void adopt(struct swim_member *to, const struct swim_message *m)
{
    to->address = m->address;
    to->incarnation = m->incarnation;
    if (m->has_versions)
        memcpy(to->versions, m->versions, sizeof(to->versions));
    if (str_eq(to->meta, m->meta))
        return;
    str_free(to->meta);
    to->meta = str_copy(m->meta);
}

void swim_handle_alive(struct swim *s, const struct swim_message *m, struct str raw)
{
    struct swim_member *x = map_get(&s->by_name, m->node);
    enum swim_state before = x ? x->state : SWIM_STATES;
    bool is_moved = x && !addr_eq(&x->address, &m->address);

    if (!is_valid_alive(m) || (!x && s->count == SWIM_MEMBERS_MAX))
        return;
    if (x && x == s->self) {
        handle_alive_self(s, m);
        return;
    }
    /* A member that rejoins learns its old incarnation and increments it. */
    if (x && m->incarnation <= x->incarnation)
        return;
    if (is_moved && !may_move(s, x)) {
        s->stats.conflicts++;
        return;
    }
    if (!x)
        x = add_member(s, m->node);
    adopt(x, m);
    swim_broadcast(s, x, raw);
    set_state(s, x, SWIM_IS_ALIVE, before);
}

/* ---- suspect ---- */

static double logarithm_of_count(const struct swim *s)
{
    return MAX(1.0, log10((double)MAX(s->count, (size_t)1)));
}

/* Lifeguard's dynamic suspicion timeout: it shrinks with each independent confirmation. */
static void set_suspicion_deadline(struct swim_member *m)
{
    double share =
        m->confirmations_max ? log(m->suspecter_count) / log(m->confirmations_max + 1.0) : 1;
    double wait =
        (double)m->timeout_max_ms - share * (double)(m->timeout_max_ms - m->timeout_min_ms);

    m->dead_ms = m->suspected_ms + MAX((int64_t)wait, m->timeout_min_ms);
}

static void begin_suspicion(struct swim *s, struct swim_member *m, struct str from)
{
    const struct swim_timing *t = &s->options.timing;

    m->suspected_ms = s->now_ms;
    m->timeout_min_ms = (int64_t)(t->suspicion * logarithm_of_count(s) * (double)t->probe_ms);
    m->timeout_max_ms = m->timeout_min_ms * t->suspicion_max;
    m->confirmations_max = MIN(t->suspicion - 2, SWIM_SUSPECTERS - 1);
    if (s->count < m->confirmations_max + 2) /* too few other members could confirm */
        m->confirmations_max = 0;
    m->suspecters[0] = str_hash(from);
    m->suspecter_count = 1;
    m->notify_ms = s->now_ms + (str_eq(from, s->self->name) ? 0 : m->timeout_min_ms / 2);
    set_suspicion_deadline(m);
    list_push(&s->suspects, &m->suspects);
}

/* Record a confirmation. Returns false if it is a duplicate or is not needed. */
static bool confirm(struct swim_member *m, struct str from)
{
    uint64_t hash = str_hash(from);

    if (m->suspecter_count > m->confirmations_max)
        return false;
    for (unsigned i = 0; i < m->suspecter_count; i++) {
        if (m->suspecters[i] == hash)
            return false;
    }
    NEXT_IN(m->suspecters, m->suspecter_count) = hash;
    set_suspicion_deadline(m);
    return true;
}

void swim_handle_suspect(struct swim *s, const struct swim_message *m, struct str raw)
{
    struct swim_member *x = map_get(&s->by_name, m->node);

    if (x && x == s->self && !s->is_leaving)
        refute(s, m);
    if (!x || x == s->self || m->incarnation < x->incarnation)
        return;
    if (x->state == SWIM_IS_SUSPECT) {
        if (confirm(x, m->from))
            swim_broadcast(s, x, raw);
        return;
    }
    if (x->state != SWIM_IS_ALIVE)
        return;
    swim_broadcast(s, x, raw);
    x->incarnation = m->incarnation;
    begin_suspicion(s, x, m->from);
    set_state(s, x, SWIM_IS_SUSPECT, SWIM_IS_ALIVE);
}

/* ---- dead ---- */

void swim_handle_dead(struct swim *s, const struct swim_message *m, struct str raw)
{
    struct swim_member *x = map_get(&s->by_name, m->node);

    if (!x || m->incarnation < x->incarnation || x->state == SWIM_IS_DEAD ||
        x->state == SWIM_HAS_LEFT)
        return;
    if (x == s->self && !s->is_leaving) {
        refute(s, m);
        return;
    }
    swim_broadcast(s, x, raw);
    x->incarnation = m->incarnation;
    set_state(s, x, str_eq(m->node, m->from) ? SWIM_HAS_LEFT : SWIM_IS_DEAD, x->state);
}

void swim_declare(struct swim *s, enum swim_type type, struct str node, uint32_t incarnation)
{
    const struct swim_message m = {
        .type = type, .node = node, .from = s->self->name, .incarnation = incarnation};
    struct buf raw;

    buf_init(&raw, MESSAGE_BYTES);
    swim_write(&raw, &m);
    if (type == SWIM_DEAD)
        swim_handle_dead(s, &m, buf_str(&raw));
    else
        swim_handle_suspect(s, &m, buf_str(&raw));
    buf_done(&raw);
}

/* Lifeguard's buddy system: the suspect must learn of the suspicion to refute it. It also repeats a
 * refutation that was lost. */
static void notify_suspect(struct swim *s, struct swim_member *m)
{
    const struct swim_message suspicion = {.type = SWIM_SUSPECT,
                                           .node = m->name,
                                           .from = s->self->name,
                                           .incarnation = m->incarnation};
    struct buf b;

    m->notify_ms = s->now_ms + s->options.timing.probe_ms;
    buf_init(&b, MESSAGE_BYTES);
    swim_write(&b, &suspicion);
    swim_send(s, &m->address, m, buf_str(&b));
    buf_done(&b);
}

void swim_suspects_turn(struct swim *s)
{
    struct list_node *at = s->suspects.next;

    while (at != &s->suspects) {
        struct swim_member *m = CONTAINER(at, struct swim_member, suspects);

        at = at->next;
        if (m->dead_ms <= s->now_ms) {
            s->stats.deaths++;
            swim_declare(s, SWIM_DEAD, m->name, m->incarnation);
        } else if (m->notify_ms <= s->now_ms) {
            notify_suspect(s, m);
        }
    }
}

int64_t swim_suspects_due(const struct swim *s)
{
    int64_t due = INT64_MAX;

    for (struct list_node *at = s->suspects.next; at != &s->suspects; at = at->next) {
        const struct swim_member *m = CONTAINER(at, struct swim_member, suspects);

        due = MIN(due, MIN(m->notify_ms, m->dead_ms));
    }
    return due;
}
