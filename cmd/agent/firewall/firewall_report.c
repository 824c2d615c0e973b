#include "cmd/agent/firewall/firewall_report.h"

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/config/settings.h"
#include "cmd/agent/ruleset/firewall.h"
#include "mesh/os/problems.h"

void firewall_report_published(const struct agent_settings *s, struct str rules, uint16_t port,
                               struct problems *out)
{
    struct buf chain;

    buf_init(&chain, ERR_TEXT_MAX);
    if (!s->firewall_checks && firewall_has_conditions(rules, STR("DOCKER-USER")))
        problems_add(out, PROBLEM_FIREWALL_BYPASSED,
                     "with capture by iptables, the rules of DOCKER-USER do not apply to the "
                     "published port %u: " FIREWALL_CHECKS_REMEDY,
                     port);
    else if (firewall_refuses(rules, port, &chain))
        problems_add(out, PROBLEM_CONTAINER_PORT_CLOSED,
                     "with capture by iptables, chain %.*s judges the published port %u, and does "
                     "not admit it: allow that port, or use capture = nftables in agent.ini",
                     STR_ARG(buf_str(&chain)), port);
    else
        problems_note(out, "with capture by iptables, INPUT must admit the published port %u",
                      port);
    buf_done(&chain);
}

void firewall_report_bridged(const struct agent_settings *s, struct str rules, uint16_t port,
                             const struct bridges *bridges, struct problems *out)
{
    const char *first = bridges->names[0], *more = bridges->count > 1 ? " and other bridges" : "";
    uint16_t inbound = s->inbound.port;
    bool was_refused, is_refused;
    struct buf chain;

    buf_init(&chain, ERR_TEXT_MAX);
    was_refused = firewall_refuses(rules, port, &chain);
    is_refused = firewall_refuses_translated(rules, inbound, &chain);
    if (was_refused && !is_refused && !s->firewall_checks)
        problems_add(out, PROBLEM_FIREWALL_BYPASSED,
                     "with capture by iptables, calls from %s%s to port %u pass chain %.*s, which "
                     "does not admit that port: " FIREWALL_CHECKS_REMEDY,
                     first, more, port, STR_ARG(buf_str(&chain)));
    else if (is_refused && !was_refused)
        problems_add(out, PROBLEM_CONTAINER_PORT_CLOSED,
                     "with capture by iptables, calls from %s%s to port %u arrive at port %u, "
                     "which chain %.*s does not admit: allow that port from bridges, or use "
                     "capture = nftables in agent.ini",
                     first, more, port, inbound, STR_ARG(buf_str(&chain)));
    else /* the rules may depend on the interface */
        problems_note(out,
                      "with capture by iptables, calls from %s%s to registered ports arrive at "
                      "port %u, so a firewall must admit that port from bridges",
                      first, more, inbound);
    buf_done(&chain);
}
