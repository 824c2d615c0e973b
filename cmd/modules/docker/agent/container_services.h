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
 * Ownership: the agent owns it. It owns the services that it adds.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/containers/mislabelled.h"

struct agent_state;
struct capture_plan;
struct container_services;
struct local_service;
struct problems;

/* The container in which the application of a service listens. */
struct container_place {
    const struct container *container; /* NULL: none is known */
    uint16_t port;                     /* of the container */
    bool is_published;                 /* the agent calls it at a port of this host */
};

struct container_services *container_services_new(struct agent_state *a);

/* The others accept NULL, which stands for a standalone agent. */
void container_services_free(struct container_services *c);
/* The files have just been read into `local`: add the containers. */
void container_services_add(struct container_services *c);
/* Has the containers listed although no setting names any. */
void container_services_consult(struct container_services *c, bool is_consulted);
/* Has the containers of Nomad's allocations followed, if the host has a runtime. */
void container_services_follow_allocations(struct container_services *c, bool is_followed);
/* While nothing needs the watcher, has the containers listed for a few seconds after `links` has
 * changed, and now and then. That finds labels without effect, and the aliases of open services. */
void container_services_review(struct container_services *c, bool has_runtime, uint64_t links);
/* The host has another address, so the next update makes the services anew. */
void container_services_renew(struct container_services *c);
/* Returns true if it has changed `local`, and dropped the services of groups from it. */
bool container_services_update(struct container_services *c);
/* Completes `starting` of a plan with the known addresses, or clears it if no container can become
 * a service or has had a guarded one. The plan borrows them until the next call. */
void container_services_plan(struct container_services *c, struct capture_plan *p);
/* When all runtimes were last listed; INT64_MAX if no list is awaited. */
int64_t container_services_listed_ms(const struct container_services *c);
/* Does the last plan keep the calls of starting containers waiting? */
bool container_services_hold_calls(const struct container_services *c);
/* These two need an object. The list has all running containers, as last reported. */
const struct container_list *container_services_list(const struct container_services *c);
bool container_services_are_known(const struct container_services *c);
/* The container whose label has made `s`, or NULL. */
const struct container *container_services_find(const struct container_services *c,
                                                const struct local_service *s);
struct container_place container_services_place(const struct container_services *c,
                                                const struct local_service *s);
/* The ports of a container that are closed although no service has them: those of a mislabelled
 * one, or that in the label of an unjudged one, for which the host has no rules. A port at which a
 * service of services.d is stays that service's. Returns their count. */
size_t container_services_closed_ports(const struct container_services *c,
                                       const struct container *x,
                                       uint16_t out[MISLABELLED_PORTS_MAX]);
/* Why the list lacks a container that exists; empty while it is awaited. */
struct str container_services_why_unlisted(const struct container_services *c);
void container_services_problems(const struct container_services *c, struct problems *p);
