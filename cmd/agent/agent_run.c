/* `weft agent run`: sets up the process, and runs an agent in it. */
#include "cmd/agent/agent.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cmd/agent/config/settings.h"
#include "cmd/agent/restart/master.h"
#include "mesh/base/mem.h"
#include "mesh/os/core_dump.h"
#include "mesh/os/crash.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "mesh/os/owner.h"

int agent_run(const struct args *args)
{
    const char *state = args_path(args, "state-dir", "WEFT_STATE_DIR", STATE_DIR);
    const char *alone = args_text(args, "standalone", NULL);
    char path[4096];
    const struct agent_options o = {
        .config_dir = alone ? args_text(args, "config-dir", alone)
                            : args_path(args, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR),
        .state_dir = path,
        .socket_path = args_path(args, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH),
        .standalone_dir = alone,
        .replaces = args_has(args, "replace")};
    struct err err = {0};
    struct agent *a;

    master_begin(args, o.config_dir);
    mem_release_large_blocks();
    log_name("weft-agent");
    core_dump_configure();
    crash_install("weft-agent");
    if (args_has(args, "debug"))
        log_level = LOG_DEBUG;
    owner_serve(owner_of_agent(state));
    (void)snprintf(path, sizeof(path), "%s/agent", state);
    /* Health checks need a home, and beside a server the state folder is not the agent's. */
    if (str_eq(str_from(getenv("HOME")), str_from(state)) && access(state, W_OK))
        (void)setenv("HOME", path, 1);
    a = agent_open(&o, &err);
    if (!a)
        return command_failed(&err);
    loop_run(agent_control_loop(a));
    agent_close(a);
    return EXIT_DONE;
}
