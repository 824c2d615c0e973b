/* weft grpc-bootstrap: prints the file by which a gRPC program finds its agent's xDS server. */
#include "cmd/cli/module.h"
#include "cmd/modules/grpc/agent/xds.h"
#include "cmd/modules/grpc/cli/grpc_bootstrap.h"

static const struct flag bootstrap_flags[] = {
    {"output", 'o', FLAG_TEXT, "FILE", "Write to a file (default, and -o json: standard output)."},
    {"address", 0, FLAG_TEXT, "ADDRESS",
     "Reach the agent at xds of agent.ini, such as 127.0.0.1:15010 (default: its socket)."},
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket, beside which xds.sock is (default /run/weft/agent.sock, or "
     "$WEFT_AGENT_SOCKET)."},
};

static const struct command command = {
    "grpc-bootstrap",
    "[flags] [SERVICE]",
    "Print the file by which gRPC programs of this host find the mesh.",
    "Programs read it from $GRPC_XDS_BOOTSTRAP and call xds:///HOST:PORT. SERVICE, NAME or "
    "NAMESPACE/NAME, is the service of this\n"
    "host that the program belongs to. With it, and direct_grpc = true in services.d, the program "
    "connects to other hosts itself:\n\n"
    "  weft grpc-bootstrap orders -o /etc/orders/xds.json",
    bootstrap_flags,
    COUNT(bootstrap_flags),
    0,
    1,
    grpc_bootstrap_run};

const struct cli_module grpc_cli = {
    .commands = &command,
    .command_count = 1,
    .follows = "agent setup",
    .group = "services",
    .credentials_folder = XDS_FILES,
};
