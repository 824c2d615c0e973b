#include "cmd/agent/host/host_changes.h"

#define BURST_MS 50 /* after an event: others usually follow */

void host_changes_unsettle(struct host_changes *c)
{
    c->generation++;
}

void host_changes_mark(struct host_changes *c, unsigned facts)
{
    c->stale |= facts;
    if (c->is_followed && c->soon.at_ms == 0)
        timer_in(&c->soon, BURST_MS);
}

unsigned host_changes_take(struct host_changes *c)
{
    const unsigned facts = c->stale;

    c->stale = 0;
    timer_stop(&c->soon);
    return facts;
}
