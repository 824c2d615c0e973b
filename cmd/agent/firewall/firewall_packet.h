/* The first packets of calls, as the firewall's chains would see them (ruleset/ruleset.h).
 *
 * Threads:   any; interfaces and addresses are looked up by netlink.
 */
#pragma once

#include "cmd/agent/ruleset/rule_match.h"

/* A port of this host that leads to a container. */
struct gate_port {
    uint16_t port;
    uint16_t published; /* the port of the host at which the runtime publishes it, or 0 */
    bool is_labelled;
    struct addr container;
};

/* The one with the port and family of `at`, or NULL. */
const struct gate_port *firewall_find_port(const struct gate_port *ports, size_t count,
                                           const struct addr *at);
struct addr firewall_first_container(const struct cidr *network);
/* One with the family and port of `like`. */
struct addr firewall_virtual_address(const struct addr *like);
/* The address in that family of the container that has `from`, by the table of neighbours; or else
 * `from` itself. */
struct addr firewall_caller_in_family(const struct addr *from, uint8_t family);

struct rule_packet firewall_packet_of_program(const struct addr *to, uint32_t user);
/* At the hooks before routing and for input, it has no outgoing interface. */
struct rule_packet firewall_packet_arriving(const struct addr *from, const struct addr *to);
/* What capture by nftables copies to lo, for a container's call or a call to a published port. */
struct rule_packet firewall_packet_copied(const struct addr *from, const struct addr *to);
struct rule_packet firewall_packet_forwarded(const struct addr *from, const struct addr *to);
/* What the kernel would forward for a call to the port at `called`, an address of this host. */
struct rule_packet firewall_packet_to_port(const struct addr *from, const struct addr *called,
                                           const struct gate_port *port);
/* What the kernel forwards in place of a container's call to a virtual address: `neighbour` is that
 * of capture_plan, and only capture by iptables puts it there by NAT. */
struct rule_packet firewall_packet_in_place(const struct addr *from, const struct addr *called,
                                            struct addr neighbour, bool uses_iptables);
