/* Which chains of the host's firewall a call has to pass, and as which packet.
 *
 * Flow:      firewall_gate.c collects the facts, makes the packets and asks the rules.
 * Threads:   pure.
 */
#pragma once

#include "cmd/agent/firewall/firewall_packet.h"
#include "cmd/agent/ruleset/ruleset.h"
#include "proxy/worker/gate.h"

#define GATE_CHECKS_MAX 3u

/* What the port of the host leads to. */
enum gate_target { GATE_TO_PROGRAM, GATE_TO_PUBLISHED, GATE_TO_LABELLED };

struct gate_facts {
    enum gate_kind kind;
    enum gate_target target; /* of the endpoint for a container's call, else of the called port */
    bool uses_iptables;
    bool is_to_host; /* a container's call: its endpoint has an address of this host */
    /* Of an inbound call. */
    bool is_from_host;
    bool is_from_filtered_bridge;
    bool is_forwarded; /* NAT leads it to the container, not to the runtime's proxy */
};

/* The packets of firewall_packet.h, to the address that was called or to the endpoint. */
enum gate_packet {
    GATE_NO_PACKET,
    GATE_SENT_TO_CALLED,
    GATE_SENT_TO_ENDPOINT,
    GATE_ARRIVING_AT_CALLED,
    GATE_ARRIVING_AT_ENDPOINT,
    GATE_TRANSLATED_FROM_CALLED,
    GATE_TRANSLATED_FROM_ENDPOINT,
    GATE_FORWARDED_TO_ENDPOINT,
    GATE_FORWARDED_IN_PLACE,
    GATE_COPIED,
    GATE_PACKETS,
};

struct gate_check {
    enum ruleset_path path;
    enum gate_packet packet, passed; /* as for ruleset_judge */
    bool admits_undecided;
};

/* A call is refused by the first of these that refuses it. */
struct gate_checks {
    struct gate_check items[GATE_CHECKS_MAX];
    size_t count;
};

struct gate_checks gate_decide_checks(const struct gate_facts *f);
bool gate_check_refuses(const struct gate_check *check, enum ruleset_verdict verdict);
/* Returns the set of enum gate_kind about which the proxy has to ask. `refusing` is the set of
 * paths on which a rule may refuse. */
unsigned gate_decide_kinds(unsigned refusing, const struct gate_port *ports, size_t port_count,
                           bool uses_iptables, bool has_filtered_bridges);
