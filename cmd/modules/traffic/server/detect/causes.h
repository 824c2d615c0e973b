/* Finds the root causes among the current findings. Every other finding is grouped ("folded") under
 * a root cause, and is called its victim.
 *
 * 1. The findings of one service are grouped under the most informative one.
 * 2. A service is grouped under a service that it calls, if enough of those calls are bad. Few TCP
 *    connections are enough, since those of a pool serve many requests.
 * 3. A traffic surge explains the findings that began later behind its gateway. A loss of traffic
 *    ("silence") is explained by any fault behind the gateway.
 * 4. The remaining findings are grouped under the zone or the host that their bad calls went to, if
 *    most hosts of that zone have faults, or that host is away. The zone or host then becomes a
 *    finding of its own.
 *
 * Ownership: everything is allocated in the caller's arena.
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/findings.h"
#include "cmd/modules/traffic/server/history/roster.h"

struct linked_finding {
    struct traffic_finding finding;
    struct linked_finding *cause; /* NULL: this is a root cause. Links are only one level deep. */
    uint64_t id;                  /* for the caller */
    struct blame blame;
    const struct node *change; /* for the caller */
    struct linked_finding *next;
};

/* Link the findings that are not over to their causes, and add findings for zones and hosts. The
 * list is then sorted with the causes first, and slight findings that explain nothing are removed.
 * `w` shows which services call which. */
void causes_link(struct linked_finding **list, const struct roster *r, const struct call_window *w,
                 struct arena *a);
/* In a linked list, group the causes that are visible to callers and are attributed to the same
 * document under the first of them. Each cause still precedes its victims. */
void causes_link_revisions(struct linked_finding *list, struct arena *a);
