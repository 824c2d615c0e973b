/* The sites and callers that depend on a service of this host, for a command that removes or
 * renames it (cmd/host/services/dependents.h).
 *
 * Limits:    the callers are those that have called by mutual TLS since the agent's start.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/str.h"

struct agent_state;
struct json_writer;
struct local_service;

/* Write the members "servicePort" and "sites" of a service. */
void dependents_write_sites(const struct agent_state *a, const struct local_service *s,
                            struct json_writer *w);
/* Write an object about a service that may have left this host: its "callers", and in
 * "portsElsewhere" its ports if another host offers it. With "pending", the server has not sent its
 * instances yet. This subscribes to the service, and invalidates pointers into the catalog. */
void dependents_write(struct agent_state *a, struct str service, struct json_writer *w);
