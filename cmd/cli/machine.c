#include "cmd/cli/machine.h"

#include "cmd/cli/call.h"
#include "mesh/os/file.h"

/* An account that may not look into the folder sees nothing. */
static bool has_file(const char *folder, const char *name)
{
    struct arena a;
    bool has;

    arena_init(&a);
    has = file_exists(arena_printf(&a, "%s/%s", folder, name).p);
    arena_done(&a);
    return has;
}

static bool has_server(const struct args *a)
{
    const char *socket = call_server_socket(a, CALL_NO_FLAG);

    return socket == call_remote || file_exists(socket) ||
           has_file(args_path(a, "config-dir", "WEFT_CONFIG_DIR", "/etc/weft"), "server.ini");
}

bool machine_has_agent(const struct args *a)
{
    return file_exists(args_path(a, "agent", "WEFT_AGENT_SOCKET", CALL_AGENT_SOCKET)) ||
           has_file(args_path(a, "state-dir", "WEFT_STATE_DIR", "/var/lib/weft"),
                    "agent/agent.json");
}

bool machine_is_only_host(const struct args *a)
{
    return machine_has_agent(a) && !has_server(a);
}

bool machine_is_only_operator(const struct args *a)
{
    return has_server(a) && !machine_has_agent(a);
}
