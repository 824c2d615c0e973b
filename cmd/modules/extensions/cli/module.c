/* The hidden command of the process that runs WebAssembly extensions. */
#include <stdlib.h>
#include <unistd.h>

#include "cmd/cli/module.h"
#include "cmd/modules/extensions/wasm/wasm_host.h"

/* Started by weft-wasm.service with a socket that listens, or by an agent, with the end of another
 * beside it. */
static int wasm_host_command(const struct args *a)
{
    bool is_unit = getenv("LISTEN_FDS") != NULL;

    (void)a; /* takes none */
    return wasm_host_run(is_unit ? 3 : STDIN_FILENO, is_unit ? -1 : STDOUT_FILENO);
}

static const struct command command = {WASM_HOST_COMMAND, "", "", NULL, NULL, 0, 0, 0,
                                       wasm_host_command};

const struct cli_module extensions_cli = {
    .commands = &command,
    .command_count = 1,
    .follows = "reference",
};
