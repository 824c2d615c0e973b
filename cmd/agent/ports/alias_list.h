/* Collects the aliases of this host's services (proxy/worker/aliases.h), and what a capture plan
 * needs of them.
 *
 * Flow:      container_guard.c fills it anew for each plan.
 * Ownership: it starts zeroed. A plan borrows its lists until it is cleared.
 * Threads:   pure.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "proxy/worker/aliases.h"

struct alias_addresses {
    struct addr *items;
    size_t count;
};

struct alias_list {
    struct alias *items;
    size_t count;
    struct alias_addresses watched, published; /* as in struct capture_plan */
};

/* Of two aliases at one address the first counts, unless only the second is guarded. */
void alias_list_add(struct alias_list *l, const struct alias *a);
void alias_list_plan(struct alias_list *l, struct capture_plan *p);
void alias_list_clear(struct alias_list *l);
