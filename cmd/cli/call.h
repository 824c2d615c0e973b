/* The calls of a command (cmd/common/call.h) go to the server's Unix socket or, with a context or a
 * token, to its TLS port (remote.h).
 *
 * Ownership: call_init ... call_done; the response is valid between them.
 * Errors:    printed, and turned into an exit code.
 */
#pragma once

#include <stdio.h>

#include "cmd/cli/command.h"
#include "cmd/common/call.h"

#define CALL_AGENT_SOCKET "/run/weft/agent.sock"

#define CALL_CONTEXT_FLAG                                                                          \
    {"context", 0, FLAG_TEXT, "CONTEXT", "Call the server of this context (see weft login)."}

/* Two rows: the ways to choose a server. */
#define CALL_SOCKET_FLAG                                                                           \
    {"socket", 's', FLAG_TEXT, "PATH",                                                             \
     "The server's socket (default /run/weft-server/api.sock, or $WEFT_SOCKET)."},                 \
        CALL_CONTEXT_FLAG

#define CALL_AGENT_FLAG                                                                            \
    {"agent", 'a', FLAG_TEXT, "PATH", "Ask the agent at this socket instead of the server."}

/* As the `socket` of a call: the server of the context. It is compared by address. */
extern const char call_remote[];

/* The person at the command line. args_parse() copies it into the arguments. */
extern const struct api_user call_user;

#define CALL_NO_FLAG ""
/* The socket that `flag` names, call_remote, or the default. */
const char *call_server_socket(const struct args *a, const char *flag);
void call_init(struct call *c, const struct args *a);
/* Choose the agent's socket if --agent is given, or if this machine has no server and --socket is
 * not given. Returns true in that case. */
bool call_choose(struct call *c, const struct args *a);

/* A whole command: send the request, and print the response as JSON or with `print`. Returns the
 * exit code. */
int call_and_print(const struct args *a, const char *method, struct str path, struct str body,
                   void (*print)(const struct node *response));
void call_print_findings(const struct node *list); /* to standard error */
void call_print_findings_to(FILE *to, const struct node *list);
