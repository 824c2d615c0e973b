/* What other modules may ask of container_services.c. */
#pragma once

#include "cmd/agent/config/module.h"

struct container_services;

extern const struct agent_module docker_agent; /* whose state this is */

/* Has the containers of Nomad's allocations followed, if there is a runtime. `c` may be NULL. */
void container_services_follow_allocations(struct container_services *c, bool is_followed);
