/* What runs on this machine, for messages that say where a command works. */
#pragma once

#include "cmd/cli/command.h"

bool machine_has_agent(const struct args *a); /* it runs, or has joined */
/* Is this a host of a mesh that has no server of its own? */
bool machine_is_only_host(const struct args *a);
/* Do commands reach a server from here, although this is no host of a mesh? */
bool machine_is_only_operator(const struct args *a);
/* Is it certain that it has no server, no agent and no login, and that no flag names a socket? */
bool machine_has_no_mesh(const struct args *a);
/* Set the error that says what to do then, with ERR_IO. `needs_agent`: a login would not help. */
int machine_explain_no_mesh(bool needs_agent, struct err *err);
