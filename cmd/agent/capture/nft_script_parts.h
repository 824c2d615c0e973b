/* What the files nft_script*.c share. Each function appends rules, or returns a part of one. */
#pragma once

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/nft_script.h"
#include "mesh/base/arena.h"

#define TRACKING        NFT_CAPTURE_TABLE " tracking"
#define SAVE            NFT_CAPTURE_TABLE " save"
#define RESTORE_OUT     NFT_CAPTURE_TABLE " restore-out"
#define OUTPUT          NFT_CAPTURE_TABLE " output"
#define BALANCED        NFT_CAPTURE_TABLE " balanced"
#define CALLERS         NFT_CAPTURE_TABLE " callers"
#define USERS           NFT_CAPTURE_TABLE " users"
#define CONTAINERS      NFT_CAPTURE_TABLE " containers"
#define PREROUTING      NFT_CAPTURE_TABLE " prerouting"
#define DELIVER         NFT_CAPTURE_TABLE " deliver"
#define SYN             NFT_CAPTURE_TABLE " syn"
#define LISTENER        NFT_CAPTURE_TABLE " listener"
#define NAT_LISTENER    NFT_CAPTURE_TABLE " nat-listener"
#define BYPASS          NFT_CAPTURE_TABLE " bypass"
#define BEFORE_FIREWALL NFT_CAPTURE_TABLE " before-firewall"
#define AFTER_FIREWALL  NFT_CAPTURE_TABLE " after-firewall"
#define NAT_OUTPUT      NFT_CAPTURE_TABLE " nat-output"
#define NAT_PREROUTING  NFT_CAPTURE_TABLE " nat-prerouting"
#define NAT_POSTROUTING NFT_CAPTURE_TABLE " nat-postrouting"
#define GUARD_STRICT    NFT_GUARD_TABLE " strict"
#define GUARD_INPUT     NFT_GUARD_TABLE " input"
#define GUARD_FORWARD   NFT_GUARD_TABLE " forward"
#define GUARD_OUTPUT    NFT_GUARD_TABLE " output"
#define GUARD_BRIDGE    NFT_BRIDGE_TABLE " forward"
#define FRAMES_TABLE    "bridge " NFT_CAPTURE_NAME
#define FRAMES          FRAMES_TABLE " prerouting"

#define SYN_FLAGS "tcp flags & (fin|syn|rst|ack)"
#define DNS_QUERY "meta l4proto { tcp, udp } th dport 53"
#define TRACK     "ct zone set 0"
/* A SYN without a connection cannot be captured, and must not go past the agent. Its retransmission
 * gets one: see reversed_flows.h. */
#define DROP_INVALID "ct state invalid drop"

static const uint8_t families[] = {4, 6};

/* The parts of rules that match and set one value under the mask. */
struct mark_text {
    const char *is, *set;       /* of the packet */
    const char *ct_is, *ct_set; /* of its connection; without one, the rule ends there */
};

struct script {
    const struct capture_plan *plan;
    struct buf *out;
    struct mark_text none, here, own, caller;
    struct arena arena; /* for the parts of rules */
};

/* ---- nft_script_parts.c ---- */

/* The caller frees the arena. */
void nft_begin_script(struct script *s, const struct capture_plan *p, struct buf *out);
void nft_add_rule(struct script *s, const char *chain, const char *format, ...) PRINTF_LIKE(3, 4);
void nft_reset_chain(struct script *s, const char *name, const char *hook);
void nft_remove_chain(struct script *s, const char *name);
const char *nft_ip_header(uint8_t family);
const char *nft_to_address(struct script *s, const struct addr *a);
const char *nft_to_range(struct script *s, const struct cidr *c);
const char *nft_within_network(struct script *s, const struct cidr *c);
const char *nft_to_container(struct script *s, const struct capture_container *c);
const char *nft_to_own_port(struct script *s, const struct addr *at);
const char *nft_finish_list(struct script *s, struct buf *items);
const char *nft_inbound_ports(struct script *s, unsigned accesses);
const char *nft_interfaces(struct script *s, const char (*names)[CAPTURE_BRIDGE_NAME],
                           size_t count);
const char *nft_capture_connection(struct script *s);
const char *nft_capture_packet(struct script *s);
const char *nft_on_virtual_route(struct script *s);
void nft_add_answers(struct script *s, const char *chain);

/* ---- nft_script_shortcuts.c ---- */

void nft_add_shortcuts(struct script *s, const char *bridges, const char *ports);

/* ---- nft_script_outbound.c ---- */

void nft_add_heartbeat(struct script *s);
void nft_add_translated_queries(struct script *s);
void nft_add_queries(struct script *s, const char *chain, const char *rest);
const char *nft_entry_ports(struct script *s); /* those at any address: "{ 80, 443 }", or NULL */
void nft_add_virtual_ranges(struct script *s, const char *chain, const char *rest);
void nft_skip_bypasses(struct script *s, const char *chain);
void nft_add_bypasses(struct script *s, const char *bridges);
void nft_add_link_local(struct script *s, const char *chain);
void nft_add_loopback(struct script *s, const char *chain);
void nft_add_destinations(struct script *s, const char *chain, bool has_users, const char *capture);
void nft_add_balanced(struct script *s);
void nft_add_output(struct script *s);
void nft_add_tracking(struct script *s);
void nft_add_callers(struct script *s);

/* ---- nft_script_containers.c ---- */

bool nft_judges_published_ports(const struct capture_plan *p);
void nft_add_published(struct script *s, const char *ports);
void nft_add_copy_marks(struct script *s, const char *chain, const char *side);
void nft_add_containers(struct script *s, const char *bridges);

/* ---- nft_script_inbound.c ---- */

void nft_add_prerouting(struct script *s, const char *bridges, const char *ports);
const char *nft_translated_to_agent(struct script *s);
void nft_refuse_untranslated(struct script *s, const char *table, const char *verdict);
void nft_add_bridges(struct script *s, const char *ports);
void nft_masquerade_containers(struct script *s);
void nft_add_null_translations(struct script *s, const char *ports);
void nft_add_detours(struct script *s);
void nft_add_own_calls(struct script *s, const char *ports, const char *open);

/* ---- nft_script_guard.c ---- */

void nft_add_guard(struct script *s);
