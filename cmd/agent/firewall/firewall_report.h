/* Where the host's firewall does not do with a registered port what its rules intend. The agent and
 * `weft join` report the same.
 *
 * Ownership: a struct firewall_report has a copy of the rules, and borrows the rest.
 * Errors:    rules that cannot be read count as none.
 * Threads:   any; calls wait for netlink requests.
 */
#pragma once

#include "cmd/agent/firewall/firewall_inbound.h"

#define FIREWALL_CHECKS_REMEDY "set firewall_checks = on in agent.ini, and restart the agent"
#define FIREWALL_UNDECIDED_REMEDY                                                                  \
    "write the rules with addresses, ports, interfaces, sets and users alone, or set "             \
    "firewall_checks = off in agent.ini and use an AuthorizationPolicy"

struct agent_settings;
struct problems;

struct firewall_report {
    const struct agent_settings *settings;
    const struct bridges *bridges; /* with br_netfilter: see bridges.h */
    struct ruleset *rules;
    struct firewall_callers callers, bridged;
    bool has_docker_rules; /* DOCKER-USER has rules that apply to some packets only */
};

/* Takes a reference to `rules` from the caller; NULL stands for no rules. */
void firewall_report_init(struct firewall_report *r, struct ruleset *rules,
                          const struct agent_settings *s, const struct firewall_callers *callers,
                          const struct bridges *bridges);
void firewall_report_done(struct firewall_report *r);

/* The agent listens at the port for a labelled container. Returns true if it has added anything,
 * which then speaks of all such ports. */
bool firewall_report_labelled(const struct firewall_report *r, uint16_t port, struct problems *out);
/* With capture by iptables, a NAT rule publishes the port to a container. */
void firewall_report_published(const struct firewall_report *r, uint16_t port,
                               struct problems *out);
/* With capture by iptables, the firewall sees calls from bridges at the agent's inbound port. */
void firewall_report_bridged(const struct firewall_report *r, uint16_t port, struct problems *out);
