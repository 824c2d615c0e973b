/* weft ca jwks: shows and rotates the keys that sign the JWTs of services. */
#include "cmd/cli/module.h"
#include "cmd/modules/workload/agent/jwts.h"

extern const struct command ca_jwks_command;

const struct cli_module workload_cli = {
    .commands = &ca_jwks_command,
    .command_count = 1,
    .follows = "ca online",
    .group = "ca",
    .credentials_folder = JWTS_FOLDER,
};
