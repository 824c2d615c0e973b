/* Rules of the host's firewall that do not go together with capture, although every probe passes.
 *
 * Flow:      the self-test has them looked for after each run and reading; `weft join` and `weft
 *            doctor` look before an agent runs.
 * Threads:   conflicts_find waits for netlink, on any thread. A monitor belongs to its loop, and
 *            does that by offload.h.
 */
#pragma once

#include "cmd/agent/firewall/firewall_packet.h"
#include "mesh/base/limits.h"
#include "mesh/base/str.h"

#define CONFLICT_MEMBERS_MAX  1024u
#define CONFLICT_NETWORKS_MAX 32u
#define CONFLICT_BRIDGE_BYTES 16u
#define CONFLICT_REVIEW_MS    1800000 /* for ipsets, which change without notice */

struct capture_plan;
struct conflict_monitor;
struct firewall_facts;
struct loop;
struct problems;

struct conflict_query {
    uint32_t mark_mask;
    bool has_firewall_checks, has_containers, has_aardvark, uses_iptables;
    uint32_t agent_user;
    uint8_t ports[65536 / 8];                    /* a bit for each captured port */
    uint16_t app_ports[LIMIT_SERVICES_PER_HOST]; /* those at which the agent calls this host */
    size_t app_port_count;
    struct addr host; /* its main address; family 0: not known */
    struct gate_port containers[LIMIT_SERVICES_PER_HOST];
    size_t container_count;
    /* The first addresses, with their ports, that this host calls through the mesh. */
    struct addr members[CONFLICT_MEMBERS_MAX];
    size_t member_count;
    struct cidr networks[CONFLICT_NETWORKS_MAX]; /* the first, of containers that call the mesh */
    size_t network_count;
    struct addr neighbour;                   /* of capture_plan, for IPv4 */
    char ipv6_bridge[CONFLICT_BRIDGE_BYTES]; /* the first whose containers have IPv6; or empty */
};

/* Fills in what the plan says of marks, members and containers. */
void conflicts_take_plan(struct conflict_query *q, const struct capture_plan *p);
void conflicts_add_port(struct conflict_query *q, uint16_t port);
bool conflicts_has_port(const struct conflict_query *q, unsigned port);
void conflicts_add_container(struct conflict_query *q, const struct gate_port *port);
/* Adds at most one problem of each code, and thirteen notes. */
void conflicts_find(const struct conflict_query *q, struct problems *out);

struct conflict_monitor *conflict_monitor_new(struct loop *l, const struct firewall_facts *facts);
void conflict_monitor_free(struct conflict_monitor *m);
bool conflict_monitor_is_busy(const struct conflict_monitor *m);
/* Looks again, and raises or clears the problems when that is done. A routine look is skipped if
 * the query and the rules are those of a look in the last CONFLICT_REVIEW_MS. */
void conflict_monitor_look(struct conflict_monitor *m, const struct conflict_query *q,
                           bool is_routine);
