/* Tells whether the paths of captured packets may have changed: the routing rules, a sysctl such as
 * rp_filter, or the addresses of the links that are up. The link of a container that starts and a
 * renewed lease are no such change.
 *
 * Errors:    without a socket there are no events. A lost event counts as a change.
 * Threads:   one.
 */
#pragma once

#include "mesh/os/loop.h"

struct routing_watch {
    struct watch events;
    uint64_t addresses; /* their digest */
    bool has_changed;   /* by an event that needs no comparison */
};

void routing_watch_init(struct routing_watch *w, struct task *t, unsigned note);
void routing_watch_done(struct routing_watch *w);
void routing_watch_take_events(struct routing_watch *w);
/* Returns true if something has changed since the last call. */
bool routing_watch_read(struct routing_watch *w);
