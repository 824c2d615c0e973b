/* weft agent containers: reads the containers of Docker and Podman for the agent. */
#include "cmd/cli/module.h"
#include "cmd/modules/docker/cli/container_watch.h"

static const struct command command = {
    "agent containers",
    "",
    "List the containers of Docker and Podman as the agent sees them.",
    "Prints their names, addresses and weft labels as JSON. Needs root. weft-containers.service "
    "runs this command to inform\n"
    "the agent, which has no access to the runtimes.",
    NULL,
    0,
    0,
    0,
    container_watch_run};

const struct cli_module docker_cli = {
    .commands = &command,
    .command_count = 1,
    .follows = "agent release",
    .group = "units",
};
