/* The ports of labelled containers that a deploy is replacing. While the calls to such a port are
 * held, its service stays without an application, and the next container of it gets the port.
 *
 * Flow:      container_services.c notes each new list, and asks when it makes the services.
 * Ownership: a list that starts as NULL, and copies what it needs.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/modules/docker/agent/container_list.h"

struct agent_state;
struct vacancy;

/* Add the containers of `before` that have gone while their ports are held. */
void vacancies_note(struct vacancy **all, const struct agent_state *a,
                    const struct container_list *before, const struct container_list *now);
/* Remove a vacancy of this service, and return its port; or 0. */
uint16_t vacancies_take(struct vacancy **all, const struct container_service *service);
/* Remove those whose ports are no longer held. Returns whether there were any. */
bool vacancies_sweep(struct vacancy **all, const struct agent_state *a);
/* Append their services to the agent's `local`, with texts in `arena`. */
void vacancies_add_services(const struct vacancy *all, struct agent_state *a, struct arena *arena);
void vacancies_free(struct vacancy **all);
