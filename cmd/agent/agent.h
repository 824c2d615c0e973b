/* `weft agent run`: the data plane of one host.
 *
 * Flow:    link/ receives the catalog. agent.c compiles it and applies it to the proxy, the capture
 *          rules and the name server. certs/ renews certificates. state/cache.c stores the
 *          configuration, so that an agent that restarts without a server serves at once.
 * Layers:  the folders below this one share struct agent_state (state/state.h). They reach the
 *          agent only through its hooks and through callbacks in their options.
 * Threads: one control loop; workers and helper threads belong to the proxy.
 */
#pragma once

#include "cmd/cli/command.h"

struct agent;
struct loop;

/* The texts must outlive the agent. */
struct agent_options {
    const char *config_dir, *state_dir, *socket_path;
    const char *standalone_dir; /* NULL: a member of a mesh */
    bool replaces;              /* the agent that runs here */
};

/* Start to serve. A process has one agent, which takes its signals. */
struct agent *agent_open(const struct agent_options *o, struct err *err) MUST_USE;
/* The caller runs or turns this loop. The agent stops it when it has drained. */
struct loop *agent_control_loop(const struct agent *a);
void agent_close(struct agent *a);

int agent_run(const struct args *args);
