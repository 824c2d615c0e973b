/* The instances of a service, as the targets of SRV records.
 *
 * Flow:      dns_thread.c asks again after each commit, so answers follow the proxy's endpoints. A
 *            query for a service whose endpoints have not arrived waits INSTANCES_WAIT_MS at most.
 * Ownership: names.c owns it. No query may be waiting when it is freed.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/dns/dns.h"

#define INSTANCES_WAIT_MS 3000 /* longer than RESERVE_WAIT_MS, shorter than a resolver's timeout */

struct agent_state;

struct instances *instances_new(struct agent_state *a);
void instances_free(struct instances *in); /* NULL is fine */
/* Resume the waiting queries after a commit. */
void instances_follow(struct instances *in);
/* See find_targets of struct dns_options. */
enum dns_finding instances_find(struct instances *in, struct str key, struct str port,
                                struct search_wait *w, struct dns_targets *out);
