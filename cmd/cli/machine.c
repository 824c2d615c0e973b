#include "cmd/cli/machine.h"

#include <stdlib.h>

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

bool machine_has_no_mesh(const struct args *a)
{
    const char *config_dir = args_path(a, "config-dir", "WEFT_CONFIG_DIR", "/etc/weft"),
               *state_dir = args_path(a, "state-dir", "WEFT_STATE_DIR", "/var/lib/weft"),
               *socket = call_server_socket(a, CALL_NO_FLAG);
    struct arena arena;
    bool has_none;

    if (socket == call_remote || args_has(a, "socket") || args_has(a, "server") ||
        args_has(a, "agent"))
        return false;
    arena_init(&arena);
    has_none = file_is_absent(socket) &&
               file_is_absent(args_path(a, "agent", "WEFT_AGENT_SOCKET", CALL_AGENT_SOCKET)) &&
               file_is_absent(arena_printf(&arena, "%s/server.ini", config_dir).p) &&
               file_is_absent(arena_printf(&arena, "%s/agent/agent.json", state_dir).p);
    arena_done(&arena);
    return has_none;
}

int machine_explain_no_mesh(bool needs_agent, struct err *err)
{
    const char *variable = needs_agent ? "WEFT_AGENT_SOCKET" : "WEFT_SOCKET";
    const char *socket = getenv(variable);

    (void)err_set(err, ERR_IO,
                  "no mesh exists on this machine: run weft server init --start to create one, %s",
                  needs_agent ? "and weft join TOKEN --start to add this host"
                              : "weft join to add this host to one, or weft login to manage one");
    return socket && *socket ? err_wrap(err, "%s names %s, which is absent", variable, socket) : -1;
}
