/* weft failures: the last failures of this host, or of all hosts. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/machine.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/table.h"
#include "cmd/ctl/joined_calls.h"
#include "cmd/ctl/requests.h"

/* List each call once, by the record that has its cause. */
static const struct node *each_once(struct arena *a, const struct node *records)
{
    struct node *list = node_new(a, NODE_LIST);
    struct joined_call *calls;
    size_t count = joined_calls(a, records, &calls);

    for (size_t i = 0; i < count; i++)
        node_append(list, node_copy(a, joined_call_witness(&calls[i])));
    return list;
}

static int print(struct call *c, const struct node *list, const struct table_column *columns,
                 bool is_json)
{
    if (is_json)
        screen_print_json(buf_str(&c->body));
    else if (!list || !list->first)
        printf("no failures are recorded\n");
    else
        table_print(list, each_once(&c->arena, list), columns);
    return EXIT_DONE;
}

static int show_local(const struct args *a, const char *socket, bool is_json)
{
    struct call c;
    struct err err;

    call_init(&c, a);
    c.socket = socket;
    if (call_send(&c, "GET", STR("/failures"), "application/json", "application/json", STR_NONE,
                  &err)) {
        fprintf(stderr, "weft: no agent answers at %s\n", socket);
        return call_done(&c, EXIT_UNREACHABLE);
    }
    return call_done(&c, c.status >= 300 ? call_refused(&c)
                                         : print(&c, c.root, table_failures, is_json));
}

static int show_queried(struct requests r, bool is_json)
{
    const struct table_column *columns = r.at_agent ? table_failures : table_mesh_failures;
    struct call c;
    int code = requests_send(&r, &c, (struct requests_query){.failed = true, .limit = 100});

    return call_done(&c,
                     code < 0 ? print(&c, node_get(c.root, STR("items")), columns, is_json) : code);
}

/* Does a server run on this machine, and may this user ask it? */
static bool reaches_own_server(const struct args *a)
{
    struct err ignored;
    struct call c;
    bool reaches;

    call_init(&c, a);
    c.socket = call_server_socket(a, CALL_NO_FLAG);
    reaches = c.socket != call_remote &&
              call_send(&c, "GET", STR("/v1/whoami"), "application/json", NULL, STR_NONE,
                        &ignored) == 0 &&
              c.status == 200;
    (void)call_done(&c, EXIT_DONE);
    return reaches;
}

/* Scripts that ask a member for JSON get the list of that host, whose form is another. */
static bool asks_all(const struct args *a)
{
    if (args_has(a, "all") || args_has(a, "socket"))
        return args_has(a, "all");
    return machine_is_only_operator(a) || (!output_is_json(a) && reaches_own_server(a));
}

static int failures_run(const struct args *a)
{
    const char *socket = args_path(a, "socket", "WEFT_AGENT_SOCKET", CALL_AGENT_SOCKET);
    bool is_json = output_is_json(a);

    if (args_has(a, "all"))
        args_warn(a, "socket", "with --all; --server names the server's");
    else
        args_warn(a, "server", "without --all");
    if (args_has(a, "context") && (!args_has(a, "all") || args_has(a, "server"))) {
        fprintf(stderr, "weft: --context needs --all, and excludes --server\n");
        return EXIT_USAGE;
    }
    if (asks_all(a))
        return show_queried(
            (struct requests){
                .args = a,
                .socket = call_server_socket(a, args_has(a, "all") || machine_is_only_operator(a)
                                                    ? "server"
                                                    : CALL_NO_FLAG)},
            is_json);
    if (args_has(a, "service"))
        return show_queried((struct requests){.args = a, .at_agent = true, .socket = socket},
                            is_json);
    return show_local(a, socket, is_json);
}

static const struct flag flags[] = {
    {"all", 'A', FLAG_SWITCH, NULL, "Ask the server, which asks the agents of all hosts."},
    {"service", 0, FLAG_TEXT, "SERVICE",
     "Only calls to this service: NAME, NAME.NAMESPACE or a host name."},
    {"output", 'o', FLAG_TEXT, "table|json", "Output format (default table)."},
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
    {"server", 0, FLAG_TEXT, "PATH",
     "With --all: the server's socket (default /run/weft-server/api.sock, or $WEFT_SOCKET)."},
    CALL_CONTEXT_FLAG,
};

const struct command failures_command = {
    "failures",
    "[flags]",
    "Show the last failed requests and connections of this host or, with --all, of all hosts, with "
    "the reason.",
    "The agent always records requests that the proxy rejected or could not deliver, and 5xx "
    "responses of endpoints.\n"
    "The latest comes first. A call is listed once, by the agent that knows its cause; -o json has "
    "the records of both ends. FLAGS has the response flags of the access log. weft explain ID "
    "follows one across the mesh. On a machine without an agent, --all is the default. So it is "
    "for the table on the machine of a server, unless --socket is given.",
    flags,
    COUNT(flags),
    0,
    0,
    failures_run};
