/* Containers as services: by the label weft.service, and by their names in the key `containers`.
 *
 * Flow:      the watcher reports the running containers (container_feed.h). Each one with a label
 *            that container_services in agent.ini allows becomes a section of services.d, with a
 *            port of its own at which the agent listens. These services follow those of the files
 *            in the agent's `local`. The list is saved beside the agent's socket, so that a restart
 *            keeps services, ports and guards. The list also tells in which container the
 *            application of another service is, for its guard.
 * Errors:    a container whose labels cannot be used is left out, and is a problem; it may be
 *            closed (mislabelled.h). Without the watcher the services stay, but their addresses no
 *            longer give an identity.
 * Ownership: it sets the agent's `runtimes`, and owns the services that it adds.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/config/module.h"
#include "cmd/modules/docker/agent/mislabelled.h"

struct agent_state;
struct container_services;
struct problems;

extern const struct agent_module docker_agent; /* whose state this is */

struct container_services *container_services_new(struct agent_state *a);
void container_services_free(struct container_services *c);
/* The files have just been read into `local`: add the containers. */
void container_services_add(struct container_services *c);
/* Has the containers of Nomad's allocations followed, if there is a runtime. `c` may be NULL. */
void container_services_follow_allocations(struct container_services *c, bool is_followed);
/* The host has another address, so the next update makes the services anew. */
void container_services_renew(struct container_services *c);
/* Returns true if it has changed `local`, and dropped the services of groups from it. */
bool container_services_update(struct container_services *c);
void container_services_problems(const struct container_services *c, struct problems *p);
