/* Where capture by iptables changes what the host's firewall does with a registered port. The agent
 * and `weft join` report the same. `rules` is what nft_dump_read returns.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/str.h"

#define FIREWALL_CHECKS_REMEDY "set firewall_checks = on in agent.ini, and restart the agent"
#define FIREWALL_UNDECIDED_REMEDY                                                                  \
    "write the rules with addresses, ports, interfaces, sets and users alone, or set "             \
    "firewall_checks = off in agent.ini and use an AuthorizationPolicy"

struct agent_settings;
struct bridges;
struct problems;

/* A NAT rule publishes the port to a container. */
void firewall_report_published(const struct agent_settings *s, struct str rules, uint16_t port,
                               struct problems *out);
/* The firewall sees connections from `bridges` at the agent's inbound port: see bridges.h. */
void firewall_report_bridged(const struct agent_settings *s, struct str rules, uint16_t port,
                             const struct bridges *bridges, struct problems *out);
