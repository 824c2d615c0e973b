#include "cmd/server/offline/offline.h"

#include "cmd/cli/command.h"
#include "cmd/server/state/settings.h"

const char *server_config_path(const struct args *a, struct arena *arena)
{
    return server_path(arena, args_path(a, "config-dir", "WEFT_CONFIG_DIR", SERVER_CONFIG_DIR),
                       "server.ini");
}
