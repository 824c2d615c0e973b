/* `weft agent reload`, `weft agent confirm`, and the request that other commands send to the agent.
 */
#include "cmd/host/services/reload.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>

#include "cmd/agent/config/settings.h"
#include "cmd/agent/health/audit_queue.h"
#include "cmd/cli/machine.h"
#include "cmd/cli/output.h"
#include "cmd/host/services/dependents.h"
#include "cmd/host/services/identity_file.h"
#include "cmd/host/services/settled.h"
#include "mesh/base/buf.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/os/confine.h"
#include "mesh/os/problems.h"
#include "mesh/schema/service_name.h"
#include "proxy/rpc/fetch.h"

#define RELOAD_MS 60000

/* Name the command that does the like through a server, as the end of a sentence. */
static const char *other_way(const struct command *c)
{
    static const char *const rows[][2] = {
        {"drain", ", or from here: weft host drain HOST [SERVICE]"},
        {"undrain", ", or from here: weft host undrain HOST [SERVICE]"},
        {"service list", ", or from here: weft get services"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (strcmp(c->name, rows[i][0]) == 0)
            return rows[i][1];
    }
    return "";
}

int agent_request(const struct args *args, const char *method, struct str path, struct str body,
                  struct buf *answer)
{
    const char *socket = args_path(args, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH);
    const struct http_field sudo = {.name = STR(AUDIT_SUDO_HEADER),
                                    .value = str_from(getenv("SUDO_USER"))};
    const struct fetch_request r = {.server = {.unix_path = socket},
                                    .method = str_from(method),
                                    .fields = &sudo,
                                    .field_count =
                                        sudo.value.n > 0 && str_is_printable_ascii(sudo.value),
                                    .path = path,
                                    .host = STR("weft"),
                                    .body = body,
                                    .answer_max = answer->max,
                                    .timeout_ms = RELOAD_MS};
    struct err err;
    unsigned status;
    int code = EXIT_DONE;

    if (fetch_wait(&r, &status, answer, &err)) {
        if (err.code == ERR_DENIED) {
            (void)err_set(&err, ERR_DENIED,
                          "permission denied: %s is for root and the group weft; use sudo", socket);
        } else if (!args_has(args, "socket") && machine_is_only_operator(args)) {
            (void)err_set(&err, ERR_IO,
                          "no agent runs on this machine: run this command on the host%s",
                          other_way(args->command));
        } else if (machine_has_no_mesh(args)) {
            (void)machine_explain_no_mesh(true, &err);
        } else {
            (void)err_wrap(&err, "no agent at %s", socket);
            err.code = ERR_IO;
        }
        code = command_failed(&err);
    } else if (status >= 300) {
        (void)err_set(&err,
                      status == 403   ? ERR_DENIED
                      : status == 404 ? ERR_MISSING
                      : status == 409 ? ERR_CONFLICT
                                      : ERR_INVALID,
                      "%.*s", STR_ARG(str_trim(buf_str(answer))));
        code = command_failed(&err);
    }
    return code;
}

static int read_status(const struct args *args, struct arena *a, struct node **status)
{
    struct buf answer;
    struct err err;
    int code;

    buf_init(&answer, LIMIT_APPLY_BYTES);
    code = agent_request(args, "GET", STR("/status"), STR_NONE, &answer);
    if (code == EXIT_DONE && json_read(arena_str(a, buf_str(&answer)), a, status, &err))
        code = command_failed(&err);
    buf_done(&answer);
    return code;
}

static int report_refusals(struct str lines, const char *service, struct arena *a)
{
    const struct service_name name = service_name_read(str_from(service ? service : "any"));
    struct str prefix = arena_printf(a, "%.*s/%.*s:", STR_ARG(name.ns), STR_ARG(name.service));
    int code = EXIT_DONE;
    struct str line;

    while (str_next(&lines, '\n', &line)) {
        if (service && !str_starts(line, prefix))
            continue;
        fprintf(stderr, "weft: the server refuses %.*s\n", STR_ARG(line));
        code = EXIT_DENIED;
    }
    return code;
}

/* Has the change of this service, or of any, taken it from under a policy? */
static bool is_closed(const struct node *status, const char *service)
{
    const struct service_name name = service_name_read(str_from(service ? service : "any"));

    for (const struct node *n = node_first(status, "services"); n; n = n->next) {
        if (node_is_true(n, "closed") && (!service || (str_eq(node_text(n, "name"), name.service) &&
                                                       str_eq(node_text(n, "namespace"), name.ns))))
            return true;
    }
    return false;
}

/* Print the sentences of a list of the agent's status that have this code. */
static void print_warnings(const struct node *texts, const struct node *codes,
                           enum problem_code wanted)
{
    size_t i = 0;

    for (const struct node *n = texts ? texts->first : NULL; n; n = n->next, i++) {
        const struct node *sent = codes ? node_at(codes, i) : NULL;

        if (sent && str_eq(sent->text, problem_code_name(wanted)))
            fprintf(stderr, "weft: warning: %.*s\n", STR_ARG(n->text));
    }
}

/* Print the problems by which callers reach a port past its policies. Returns an exit code. */
static int report_open_ports(const struct node *status)
{
    const struct node *text = node_first(status, "problems"),
                      *code = node_first(status, "problemCodes");
    int result = EXIT_DONE;

    for (; text && code; text = text->next, code = code->next) {
        if (!problem_leaves_port_open(code->text))
            continue;
        fprintf(stderr, "weft: %.*s\n", STR_ARG(text->text));
        result = EXIT_FINDINGS;
    }
    return result;
}

/* Print the notes and problems that a mistake in the settings may have caused. */
static void warn_of_settings(const struct node *status)
{
    const struct node *problems = node_get(status, STR("problems")),
                      *codes = node_get(status, STR("problemCodes"));

    print_warnings(node_get(status, STR("notes")), node_get(status, STR("noteCodes")),
                   PROBLEM_NOTE_SETTINGS);
    print_warnings(problems, codes, PROBLEM_RULES_UNKNOWN);
    print_warnings(problems, codes, PROBLEM_PORT_CLOSED);
    print_warnings(problems, codes, PROBLEM_UNSAFE_DOCUMENT);
    print_warnings(problems, codes, PROBLEM_SERVICE_REFUSED);
    print_warnings(problems, codes, PROBLEM_LOOPBACK_ONLY);
    print_warnings(problems, codes, PROBLEM_WRONG_ADDRESS);
}

/* Warn of each service, or of this one, that does not pass its health check. */
static void warn_of_health(const struct node *status, const char *service)
{
    const struct service_name name = service_name_read(str_from(service ? service : "any"));
    const struct node *list = node_get(status, STR("services"));

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        const struct str own = node_text(n, "name"),
                         why = node_text(n, "health.lastFailure.reason");

        if (node_text(n, "health.check").n == 0 || node_is_true(n, "drained") ||
            str_eq(node_text(n, "health.state"), STR("healthy")) ||
            (service && !str_eq(own, name.service)))
            continue;
        fprintf(stderr, "weft: warning: service %.*s %s%.*s\n", STR_ARG(own),
                why.n ? "fails its health check: " : "has not passed its health check yet",
                STR_ARG(why));
    }
}

int agent_await_registration(const struct args *args, const char *service)
{
    struct node *status = NULL;
    struct arena a;
    int code;

    arena_init(&a);
    code = agent_await_settled(args);
    if (code == EXIT_DONE)
        code = read_status(args, &a, &status);
    if (code == EXIT_DONE && !node_is_true(status, "registering"))
        code = report_refusals(node_text(status, "refusals"), service, &a);
    if (code == EXIT_DONE && is_closed(status, service))
        code = EXIT_FINDINGS;
    if (code == EXIT_DONE)
        code = report_open_ports(status);
    warn_of_settings(status);
    warn_of_health(status, service);
    if (!service && status && node_text(status, "needsRestart").n > 0) {
        fprintf(stderr,
                "weft: services.d was reloaded, but a change of %.*s in agent.ini needs a restart, "
                "which closes no connection: systemctl restart weft-agent\n",
                STR_ARG(node_text(status, "needsRestart")));
        code = MAX(code, EXIT_FINDINGS);
    }
    arena_done(&a);
    return code;
}

/* As ExecReload this has the capabilities of the unit, which no reply of the agent may reach.
 * Without them, only PR_SET_DUMPABLE keeps the agent out of its memory. */
static void drop_capabilities(void)
{
    struct err ignored; /* under an older unit, where the agent keeps them too */

    (void)prctl(PR_SET_DUMPABLE, 0UL, 0UL, 0UL, 0UL);
    (void)!confine_drop(CONFINE_OF_UNIT, &ignored);
}

int reload_run(const struct args *args)
{
    const struct node *before;
    struct buf answer;
    struct arena a;
    struct str former;
    int code;

    drop_capabilities();
    arena_init(&a);
    former = identity_file_current(args, &a);
    before = dependents_take(args, &a);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    code = agent_request(args, "POST", STR("/reload"), STR_NONE, &answer);
    if (code == EXIT_DONE) {
        code = agent_await_registration(args, NULL);
        dependents_warn(args, before, true, &a);
    }
    if (code == EXIT_DONE)
        identity_file_update(args, former);
    if (code == EXIT_DONE)
        (void)output_members(args, OUTPUT_MEMBERS("state", "reloaded"));
    buf_done(&answer);
    arena_done(&a);
    return code;
}

int confirm_run(const struct args *args)
{
    struct buf answer;
    int code;

    buf_init(&answer, LIMIT_API_BODY_BYTES);
    code = agent_request(args, "POST", STR("/capture/confirm"), STR_NONE, &answer);
    if (code == EXIT_DONE && output_is_json(args)) {
        struct output_object o;

        json_str(output_begin(&o), "message", str_trim(buf_str(&answer)));
        output_end(&o);
    } else if (code == EXIT_DONE) {
        output_text("%.*s", STR_ARG(buf_str(&answer)));
    }
    buf_done(&answer);
    return code;
}
