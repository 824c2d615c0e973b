/* The names that the agent's DNS server answers, and the nameservers that it intercepts.
 *
 * Flow:      a commit rebuilds the table (names_apply). A change of resolv.conf updates the capture
 *            rules (names_plan). dns.c serves the queries, on its own thread (dns_thread.h).
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "mesh/base/err.h"

struct agent_settings;
struct agent_state;
struct dns_stats;
struct names;

struct names *names_new(struct agent_state *a, struct err *err);
void names_free(struct names *n); /* NULL is fine */
/* Finish the pending queries; a successor serves new ones. */
void names_retire(struct names *n);
bool names_are_idle(const struct names *n);
void names_apply(struct names *n);
void names_follow_listings(struct names *n);
/* These two accept NULL. The first is for a change of endpoints without a new snapshot. */
void names_follow_endpoints(struct names *n);
/* Look for what changes without an event of resolv.conf, such as a new interface. */
void names_check(struct names *n, bool has_network_changed);
/* Write at most CAPTURE_DNS_MAX rows of a capture plan. */
size_t names_plan(const struct names *n, struct capture_dns *out);
/* The rows that an agent with these settings would have. Link-local nameservers are left out. */
size_t names_preview(const struct agent_settings *s, struct capture_dns *out);
void names_plan_bypasses(struct names *n, struct capture_plan *p); /* see bypass.h */
/* Return true if the agent itself gives this address for the name. */
bool names_give(const struct names *n, struct str name, const struct addr *a);
void names_stats(const struct names *n, struct dns_stats *out);
bool names_are_alive(struct names *n); /* as dns_thread_is_alive; NULL is fine */
