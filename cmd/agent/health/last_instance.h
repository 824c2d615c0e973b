/* Whether a service of this host has another instance that callers can use.
 *
 * Flow:      the page /drain asks the server for the endpoints; the page /status has the answer.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/str.h"

struct agent_state;
struct buf;
struct health;
struct drains;
struct json_writer;
struct local_service;

/* Subscribe to the drained services. */
void last_instance_ask(struct agent_state *a, const struct drains *d);
/* Add the member "servedElsewhere", unless the endpoints of the service are not known. This
 * invalidates pointers into the catalog. */
void last_instance_write(struct agent_state *a, const struct drains *d,
                         const struct local_service *s, struct json_writer *w);
/* Write members that say what a drain of `service`, or of all if it is empty, would do. "last" has
 * the services that it would leave without an instance, unless they are "pending". */
void last_instance_preview(struct agent_state *a, const struct health *h, struct str service,
                           struct json_writer *w);
/* After a drain of `service` has begun, add a line for each service or version that it has left
 * without an instance. Returns false if the instances of one are not known yet. */
bool last_instance_warn(struct agent_state *a, const struct drains *d, struct str service,
                        struct buf *out);
/* Is the service known to be on other hosts? The first call subscribes to it. */
bool last_instance_has_other_hosts(struct agent_state *a, const struct local_service *s);
