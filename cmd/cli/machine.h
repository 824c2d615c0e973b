/* What runs on this machine, for messages that say where a command works. */
#pragma once

#include "cmd/cli/command.h"

bool machine_has_agent(const struct args *a); /* it runs, or has joined */
/* Is this a host of a mesh that has no server of its own? */
bool machine_is_only_host(const struct args *a);
/* Do commands reach a server from here, although this is no host of a mesh? */
bool machine_is_only_operator(const struct args *a);
