/* weft failures: the last failures of this host, or of all hosts. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/machine.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/table.h"
#include "cmd/ctl/diagnose/joined_calls.h"
#include "cmd/ctl/diagnose/requests.h"
#include "cmd/ctl/time_flag.h"

#define COUNTS_ROWS 20000 /* the most that a server sends */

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
    if (call_send_json(&c, "GET", STR("/failures"), &err)) {
        if (machine_has_no_mesh(a))
            return call_done(&c, command_failed(&err));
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

/* ---- --since: agents keep only their latest requests, so these are the server's counts ---- */

/* Is it the service that --service names, as NAME, NAME.NAMESPACE or a host name? */
static bool is_named(struct arena *a, const struct node *service, struct str wanted)
{
    struct str label = requests_party(a, service);

    return wanted.n == 0 || str_eq(wanted, node_text(service, "name")) || str_eq(wanted, label) ||
           str_starts(wanted, arena_printf(a, "%.*s.svc", STR_ARG(label)));
}

static struct node *choose_rows(struct call *c)
{
    struct str wanted = str_from(args_text(c->args, "service", ""));
    struct node *rows = node_new(&c->arena, NODE_LIST);

    for (const struct node *n = node_first(c->root, "rows"); n; n = n->next) {
        if (node_uint(n, "failed") + node_uint(n, "refused") > 0 &&
            is_named(&c->arena, node_get(n, STR("service")), wanted))
            node_append(rows, node_copy(&c->arena, n));
    }
    return rows;
}

static void print_counts(struct call *c, struct node *rows)
{
    static const struct table_column columns[] = {
        {"FIRST", "firstFailure"}, {"LAST", "lastFailure"}, {"CALLER", "from"},
        {"SERVICE", "to"},         {"STATUS", "status"},    {"FAILED", "failed"},
        {"REFUSED", "refused"},    {"REASON", "reason"},    {0}};
    struct arena *a = &c->arena;

    for (struct node *n = rows->first; n; n = n->next) {
        node_set(n, STR("from"), node_string(a, requests_party(a, node_get(n, STR("caller")))));
        node_set(n, STR("to"), node_string(a, requests_party(a, node_get(n, STR("service")))));
        if (!node_get(n, STR("reason")) && node_get(n, STR("firstFailure")))
            node_set(n, STR("reason"), node_string(a, STR("the application answered so")));
    }
    if (rows->first)
        table_print(NULL, rows, columns);
    printf("%s from %.*s to %.*s%s\n", rows->first ? "counted" : "no failures were counted",
           STR_ARG(node_text(c->root, "from")), STR_ARG(node_text(c->root, "to")),
           node_first(c->root, "gaps") || node_uint(c->root, "omitted")
               ? "; some calls may be missing"
               : "");
}

static int show_counted(const struct args *a, bool is_json)
{
    static const char *const members[] = {"from", "to", "gaps", "omitted"};
    struct output_object json;
    struct json_writer *w;
    int64_t since_ms = 0;
    struct call c;
    int code;

    if (args_refuse(a, "socket", "with --since; --server names the server's") ||
        !time_flag_read(a, "since", &since_ms))
        return EXIT_USAGE;
    call_init(&c, a);
    c.socket = call_server_socket(a, "server");
    code = call_ask_json(
        &c, "GET",
        arena_printf(&c.arena, "/v1/traffic/counts?by=caller,service,status&limit=%d&from=%lld",
                     COUNTS_ROWS, (long long)MAX(since_ms / 1000, 0)));
    if (code >= 0)
        return call_done(&c, code);
    if (!is_json) {
        print_counts(&c, choose_rows(&c));
        return call_done(&c, EXIT_DONE);
    }
    w = output_begin(&json);
    for (size_t i = 0; i < COUNT(members); i++)
        json_node(w, members[i], node_get(c.root, str_from(members[i])));
    json_node(w, "rows", choose_rows(&c));
    output_end(&json);
    return call_done(&c, EXIT_DONE);
}

/* ---- the command ---- */

/* Does a server run on this machine, and may this user ask it? */
static bool reaches_own_server(const struct args *a)
{
    struct call c;
    bool reaches;

    call_init(&c, a);
    c.socket = call_server_socket(a, CALL_NO_FLAG);
    reaches = c.socket != call_remote && call_try_json(&c, "GET", STR("/v1/whoami"));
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

    if (args_has(a, "since"))
        return show_counted(a, is_json);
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
    {"since", 0, FLAG_TEXT, "TIME",
     "Sum the failures of all hosts since then, at most eight days: 2h, 3d or 2026-01-31."},
    {"output", 'o', FLAG_TEXT, "table|json", "Output format (default table)."},
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
    {"server", 0, FLAG_TEXT, "PATH",
     "With --all or --since: the server's socket (default /run/weft-server/api.sock, or "
     "$WEFT_SOCKET)."},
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
    "for the table on the machine of a server, unless --socket is given.\n"
    "Agents keep only their latest requests. --since shows the server's counts instead, by caller, "
    "service and status, with the most failures first. Its times are as exact as the steps of the "
    "counts: an hour, after the first day.",
    flags,
    COUNT(flags),
    0,
    0,
    failures_run};
