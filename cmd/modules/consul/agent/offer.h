/* Turns the instances of the registry into services of this host.
 *
 * An instance becomes one of three things:
 *   - a service with a captured port, if it owns a port at an address of this host;
 *   - a service that only calls, if it owns no port but gives a Nomad allocation its identity;
 *   - a listed one, which appears only in Consul's answers.
 * A port belongs to the allocation that has registered it last, and there to the first name in
 * alphabetical order. An allocation calls as the first of its names. Registered instances come
 * before leaving ones in both cases.
 *
 * Flow:      the first two kinds are sections of services.d. In the agent's `local` they follow the
 *            services of files and of containers. The third kind is the agent's `listed`.
 * Ownership: struct consul has it. It owns the services that it adds, which outlive the registry.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/modules/consul/agent/registry.h"

struct agent_parts;
struct drains;
struct problems;

struct consul_offer *consul_offer_new(struct agent_state *a);
void consul_offer_free(struct consul_offer *o); /* NULL is fine */

/* `local` has just been filled with the services of files and containers: add the instances.
 * `parts` know which containers belong to an allocation. */
void consul_offer_add(struct consul_offer *o, struct consul_registry *r,
                      const struct agent_parts *parts);
/* Follow the registry and the containers. Returns true if it has changed `local`, and dropped the
 * services of groups from it. It reports a change of health alone as AGENT_OFFER_CHANGED. */
bool consul_offer_update(struct consul_offer *o, struct consul_registry *r,
                         const struct agent_parts *parts);

/* Refuse a service whose port a file or a container has, or that is too much for a server. */
int consul_offer_check(const struct consul_offer *o, const struct consul_registry *r,
                       const struct service_definition *s, struct err *err) MUST_USE;
/* The service that an instance has become, or NULL. */
const struct local_service *consul_offer_service(const struct consul_offer *o,
                                                 const struct consul_instance *x);
/* The number of instances for which this host has room. */
size_t consul_offer_room(const struct consul_offer *o);
/* Mark the instances that a server has accepted by now. */
void consul_offer_note_accepted(const struct consul_offer *o, struct consul_registry *r);

/* Write what /status says of a service beyond the usual, if it comes from an instance. */
void consul_offer_json(const struct consul_offer *o, const struct consul_registry *r,
                       const struct local_service *s, bool with_output, struct json_writer *w);
void consul_offer_problems(const struct consul_offer *o, const struct consul_registry *r,
                           const struct drains *drains, struct problems *p);
