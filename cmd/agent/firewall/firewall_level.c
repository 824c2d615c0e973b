#include "cmd/agent/firewall/firewall_level.h"

#include "cmd/agent/state/state.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/snapshot.h"

void firewall_level_follow(struct agent_state *a)
{
    struct agent_member changed = a->member;
    struct err err;

    changed.firewall_checks = a->snapshot->behaviours.firewall_checks;
    if (!a->settings.takes_firewall_checks || changed.firewall_checks == a->member.firewall_checks)
        return;
    /* The file may belong to a successor, or to a join that this process has not seen. */
    if (a->is_replaced || agent_member_is_outdated(a->settings.state_dir, &a->member))
        return;
    if (agent_member_write(a->settings.state_dir, &changed, &err)) {
        log_warn("firewall_checks stay as they are until the next change: %s", err.text);
        return;
    }
    a->member.firewall_checks = changed.firewall_checks;
    agent_notify(a, AGENT_STATUS_CHANGED);
}

void firewall_level_problems(const struct agent_state *a, struct problems *out)
{
    if (a->capture && a->settings.takes_firewall_checks &&
        a->settings.firewall_checks != a->member.firewall_checks)
        problems_note(out,
                      "the compatibility level of the mesh turns firewall_checks %s, which takes "
                      "effect after: systemctl restart weft-agent",
                      a->member.firewall_checks ? "on" : "off");
}
