#include "cmd/server/storage/member_steps.h"

#include <assert.h>

static_assert(ETCD_MEMBERS_MAX <= 32, "a set of members is a uint32_t");

/* ---- this machine's member ---- */

bool member_may_act(const struct own_facts *own, const struct etcd_members *members)
{
    if (!members || own->is_calling)
        return false;
    if (own->is_removed || own->is_twin)
        return false;
    /* The writer would remove the new member of a server that is not listed yet. */
    return own->has_folder || own->is_enlisted;
}

const struct etcd_member *member_at_url(const struct etcd_members *members, struct str peer_url)
{
    for (size_t i = 0; i < members->count; i++) {
        if (str_eq(members->all[i].peer_urls, peer_url))
            return &members->all[i];
    }
    return NULL;
}

/* Say whether the folder was made for this member, which has not run yet. Without data, it starts
 * only with the present list of members. */
static bool is_prepared(const struct own_facts *own, const struct etcd_member *x)
{
    return x->id == own->id && own->can_start && (own->has_data || own->has_present_peers);
}

/* Say whether this machine can go on as this member, which has run. */
static bool is_usable(const struct own_facts *own, const struct etcd_member *x)
{
    bool is_known = own->id ? x->id == own->id : str_eq(x->name, own->name);

    return is_known && own->has_data && own->starts <= MEMBER_CRASHES_MAX;
}

struct member_step member_next_step(const struct own_facts *own, const struct etcd_members *members)
{
    const struct etcd_member *x;

    assert(member_may_act(own, members));
    x = member_at_url(members, own->peer_url);
    if (!x)
        return (struct member_step){MEMBER_ADD, NULL};
    if (x->name.n == 0)
        return (struct member_step){is_prepared(own, x) ? MEMBER_AWAIT : MEMBER_BEGIN, x};
    if (!is_usable(own, x) && members->count > 1)
        return (struct member_step){MEMBER_REPLACE, x};
    return (struct member_step){x->is_learner ? MEMBER_PROMOTE : MEMBER_KEEP, x};
}

unsigned member_count_starts(unsigned starts, enum member_event event)
{
    switch (event) {
    case MEMBER_SILENT:
        break;
    case MEMBER_ANSWERED:
        return 0;
    case MEMBER_STARTED:
        return starts + 1;
    case MEMBER_MISCONFIGURED: /* it has not opened its data, and a new one would fare no better */
        return 1;
    }
    return starts;
}

/* ---- other members ---- */

const struct etcd_member *member_find_stray(const struct etcd_members *members,
                                            uint32_t with_server,
                                            struct unstarted_member *unstarted, int64_t now_ms)
{
    for (size_t i = 0; i < members->count; i++) {
        const struct etcd_member *x = &members->all[i];

        if (x->name.n > 0) {
            if (!(with_server & BIT(i)))
                return x;
        } else if (x->id != unstarted->id) {
            *unstarted = (struct unstarted_member){x->id, now_ms};
        } else if (now_ms - unstarted->since_ms > MEMBER_UNSTARTED_MS) {
            return x;
        }
    }
    return NULL;
}

bool member_is_dispensable(const struct etcd_members *members, uint32_t failing,
                           struct str server_id)
{
    size_t remaining = 0, answering = 0;

    for (size_t i = 0; members && i < members->count; i++) {
        const struct etcd_member *x = &members->all[i];

        if (x->is_learner || str_eq(x->name, server_id))
            continue;
        remaining++;
        answering += !(failing & BIT(i));
    }
    return 2 * answering > remaining;
}

/* ---- restarts ---- */

enum restart_step member_next_restart_step(struct restart_facts f)
{
    if (!f.is_checked || !f.do_all_answer)
        return RESTART_POSTPONE;
    if (!f.has_old_trust)
        return RESTART_DONE;
    return f.is_stopping ? RESTART_AWAIT_END : RESTART_STOP;
}

/* Only servers that are a majority without this one can elect another leader. */
bool member_is_leader_suspect(bool votes, size_t silent_servers, size_t servers)
{
    return votes && 2 * silent_servers > servers;
}

enum leader_step member_next_leader_step(enum leader_step call, enum leader_reply reply)
{
    bool has_written = call == LEADER_WRITE || call == LEADER_WRITE_AT_OTHER;

    assert(call != LEADER_LEAVE_ALONE && call != LEADER_KILL);
    if (call == LEADER_ASK && reply == REPLY_LEADS)
        return LEADER_WRITE;
    if (has_written && reply == REPLY_TIMEOUT)
        return LEADER_ASK_AGAIN;
    if (call == LEADER_WRITE && reply == REPLY_OK)
        return LEADER_ASK_OTHER;
    if (call == LEADER_ASK_OTHER && reply == REPLY_OK)
        return LEADER_WRITE_AT_OTHER;
    if (call == LEADER_ASK_AGAIN && reply == REPLY_LEADS)
        return LEADER_KILL;
    return LEADER_LEAVE_ALONE;
}
