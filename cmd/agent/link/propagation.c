/* Finds out when the callers have the services that this host has registered. */
#include "cmd/agent/health/drains.h"
#include "cmd/agent/link/session.h"
#include "cmd/agent/state/transition.h"

#define AGAIN_MS 2000 /* at least; the link's periodic report provides the turn */

void link_confirm_propagation(struct link *l)
{
    l->uplink.offers_known = l->propagation.number;
    if (!l->uplink.away_caller[0])
        l->uplink.offers_complete = l->propagation.number;
    l->propagation.number = 0;
    l->propagation.again_ms = loop_now_ms(l->agent->loop) + AGAIN_MS;
    agent_notify(l->agent, AGENT_CALLERS_KNOW);
}

static bool has_question(const struct link *l)
{
    const struct uplink *u = &l->uplink;

    return u->offers_answered > u->offers_known ||
           (u->offers_answered > u->offers_complete && transition_forwards(l->agent->transition) &&
            loop_now_ms(l->agent->loop) >= l->propagation.again_ms);
}

void link_ask_propagation(struct link *l)
{
    const struct uplink *u = &l->uplink;
    struct json_writer w;
    struct buf b;

    if (!u->is_up || l->withdrawn || l->propagation.number > 0 || !has_question(l))
        return;
    l->propagation.number = u->offers_answered;
    w = link_begin_message(&b, MESSAGE_PROPAGATION);
    json_uint(&w, "number", l->propagation.number);
    link_end_message(l, &w);
}

void link_take_propagation(struct link *l, const struct node *msg)
{
    const struct str late = node_text(msg, "late");
    uint64_t number;

    if (!str_uint(node_text(msg, "number"), 1, UINT64_MAX, &number) ||
        number != l->propagation.number)
        return;
    str_fit(l->uplink.late_caller, sizeof(l->uplink.late_caller), late);
    str_fit(l->uplink.away_caller, sizeof(l->uplink.away_caller),
            late.n ? late : node_text(msg, "away"));
    if (node_is_true(msg, "partial")) /* a server cannot tell, so its callers get a fixed time */
        timer_in(&l->propagation.timer, DRAIN_PROPAGATION_MS);
    else
        link_confirm_propagation(l);
}
