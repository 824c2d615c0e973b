/* Whether a drained service of this host has an instance left that callers can use.
 *
 * Flow:      the page /drain asks the server for the endpoints; the page /status has the answer.
 * Threads:   the control thread.
 */
#pragma once

struct agent_state;
struct drains;
struct json_writer;
struct local_service;

/* Subscribe to the drained services. */
void last_instance_ask(struct agent_state *a, const struct drains *d);
/* Add the member "servedElsewhere", unless the endpoints of the service are not known. This
 * invalidates pointers into the catalog. */
void last_instance_write(struct agent_state *a, const struct drains *d,
                         const struct local_service *s, struct json_writer *w);
