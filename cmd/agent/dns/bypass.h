/* The real addresses behind the hosts of ServiceEntries.
 *
 * The name of such a host resolves to a virtual address, but its entry declares only some TCP
 * ports. All other traffic to that address, such as SSH and UDP, is translated by the kernel to the
 * address that the nameservers give for the name (struct capture_bypass).
 *
 * Flow:      the DNS server asks bypass_prepare() before it answers. The query waits until the name
 *            is resolved and the capture rules have its address, for BYPASS_WAIT_MS at most. The
 *            name is resolved again by the first query after its TTL, or after BYPASS_HOLD_MS if
 *            that is longer.
 * Errors:    a name that cannot be resolved keeps its last address, or has none.
 * Limits:    CAPTURE_BYPASS_MAX; reaching it is a problem of `weft status`.
 * Ownership: names.c owns it.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/dns/dns.h"

#define BYPASS_WAIT_MS 1000
#define BYPASS_HOLD_MS                                                                             \
    30000 /* so that a name with changing addresses causes few changes of rules */

struct agent_state;
struct bypass;
struct search_wait;

/* `changed` is called when a result of bypass_prepare may have changed. */
struct bypass *bypass_new(struct agent_state *a, void (*changed)(void *arg), void *arg);
void bypass_free(struct bypass *b); /* no wait may be left; NULL is fine */

/* After DNS_NOT_READY, w->done is called later from the loop. */
enum dns_readiness bypass_prepare(struct bypass *b, struct str service_key, struct search_wait *w);
/* Return the time from which bypass_prepare makes a query wait. */
int64_t bypass_ready_until_ms(const struct bypass *b, struct str service_key);
/* Follow a new catalog: forget services that are gone, and resolve those that this host calls. */
void bypass_follow(struct bypass *b);
/* Add the translations to a plan. They are valid until the next call. */
void bypass_plan(struct bypass *b, struct capture_plan *p);
