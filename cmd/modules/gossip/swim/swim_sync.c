/* Push/pull: two members exchange their full state. This repairs what gossip has lost, and gives a
 * new member the whole list.
 */
#include "cmd/modules/gossip/swim/swim_parts.h"

#define MESSAGE_BYTES 1400u

void swim_write_sync(const struct swim *s, bool is_join, struct buf *out)
{
    const struct swim_message head = {
        .type = SWIM_SYNC, .node_count = (uint32_t)s->count, .is_join = is_join};

    swim_write(out, &head);
    for (size_t i = 0; i < s->count; i++)
        swim_write_member(out, SWIM_STATE, s->members[i]);
}

/* ---- versions ---- */

/* The versions that all members support: from the highest minimum to the lowest maximum. */
struct range {
    uint8_t from, to;
};

static void narrow(struct range *r, const uint8_t *versions)
{
    r->from = MAX(r->from, versions[VERSION_MIN]);
    r->to = MIN(r->to, versions[VERSION_MAX]);
}

static bool is_in(const struct range *r, const uint8_t *versions)
{
    return versions[VERSION_NOW] >= r->from && versions[VERSION_NOW] <= r->to;
}

/* Members without a common version do not merge. `states` are the remote member's. */
static bool versions_fit(const struct swim *s, struct str states, uint32_t count)
{
    struct range own = {0, UINT8_MAX}, delegate = own;
    struct swim_message m;
    struct str rest = states;
    bool fit = true;

    for (size_t i = 0; i < s->count; i++) {
        if (s->members[i]->state != SWIM_IS_ALIVE)
            continue;
        narrow(&own, s->members[i]->versions);
        narrow(&delegate, s->members[i]->versions + DELEGATE_MIN);
    }
    for (uint32_t i = 0; i < count && swim_read_state(&rest, &m) == MSGPACK_OK; i++) {
        if (m.state != SWIM_IS_ALIVE || !m.has_versions)
            continue;
        narrow(&own, m.versions);
        narrow(&delegate, m.versions + DELEGATE_MIN);
        fit = fit && is_in(&own, m.versions) && is_in(&delegate, m.versions + DELEGATE_MIN);
    }
    return fit && is_in(&own, s->self->versions) &&
           is_in(&delegate, s->self->versions + DELEGATE_MIN);
}

/* ---- merging ---- */

static void merge_state(struct swim *s, struct swim_message *m)
{
    struct buf raw;

    switch ((enum swim_state)m->state) {
    case SWIM_IS_ALIVE:
        m->type = SWIM_ALIVE;
        buf_init(&raw, MESSAGE_BYTES);
        swim_write(&raw, m);
        swim_handle_alive(s, m, buf_str(&raw));
        buf_done(&raw);
        return;
    case SWIM_HAS_LEFT:
        m->type = SWIM_DEAD;
        m->from = m->node;
        buf_init(&raw, MESSAGE_BYTES);
        swim_write(&raw, m);
        swim_handle_dead(s, m, buf_str(&raw));
        buf_done(&raw);
        return;
    case SWIM_IS_SUSPECT:
    case SWIM_IS_DEAD: /* the member gets a chance to refute */
        swim_declare(s, SWIM_SUSPECT, m->node, m->incarnation);
        return;
    case SWIM_STATES:
        return;
    }
}

static bool are_well_formed(struct str states, uint32_t count)
{
    struct swim_message m;

    for (uint32_t i = 0; i < count; i++) {
        if (swim_read_state(&states, &m) != MSGPACK_OK)
            return false;
    }
    return true;
}

bool swim_merge(struct swim *s, struct str message)
{
    struct swim_message head, m;

    if (swim_read(&message, &head) != MSGPACK_OK || head.type != SWIM_SYNC ||
        !are_well_formed(message, head.node_count) || !versions_fit(s, message, head.node_count))
        return false;
    for (uint32_t i = 0; i < head.node_count && swim_read_state(&message, &m) == MSGPACK_OK; i++)
        merge_state(s, &m);
    return true;
}
