/* Commands for the services of this host, which call its agent. */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "cmd/agent/config/services.h"
#include "cmd/agent/config/settings.h"
#include "cmd/cli/machine.h"
#include "cmd/cli/output.h"
#include "cmd/cli/table.h"
#include "cmd/host/services/agent_page.h"
#include "cmd/host/services/dependents.h"
#include "cmd/host/services/discover.h"
#include "cmd/host/services/identity_file.h"
#include "cmd/host/services/join_services.h"
#include "cmd/host/services/reload.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/service_name.h"

/* With -o json, print the state that the command has left the service in, and return true. */
static bool print_state(const struct args *a, const char *state)
{
    return output_members(a, OUTPUT_MEMBERS("name", a->rest[0], "state", state));
}

static int heartbeat_run(const struct args *a)
{
    const char *failure = args_text(a, "failure", "");
    struct buf path, answer;
    int code;

    buf_init(&path, LIMIT_TARGET_BYTES);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    buf_adds(&path, "/heartbeat");
    get_add_query(&path, "service", str_from(a->rest[0]));
    if (*failure)
        get_add_query(&path, "failure", str_from(failure));
    else if (args_has(a, "failure"))
        fprintf(stderr, "weft: warning: --failure is empty, so the service counts as healthy\n");
    code = agent_request(a, "POST", buf_str(&path), STR_NONE, &answer);
    buf_done(&answer);
    buf_done(&path);
    if (code == EXIT_DONE)
        (void)print_state(a, *failure ? "unhealthy" : "healthy");
    return code;
}

/* ---- registration ---- */

static int change_service(const struct args *a, struct str body)
{
    struct buf path, answer;
    int code;

    buf_init(&path, LIMIT_TARGET_BYTES);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    buf_adds(&path, "/services");
    get_add_query(&path, "service", str_from(a->rest[0]));
    code = agent_request(a, "POST", buf_str(&path), body, &answer);
    buf_done(&answer);
    buf_done(&path);
    return code;
}

/* Add the service in place of the file that `weft join --service` has written for it, if there is
 * one. The agent sees both changes in one reload. */
static int put_service(const struct args *a, struct str body, struct arena *arena)
{
    const char *file = join_services_find_file(a, str_from(a->rest[0]), arena);
    const char *aside = file ? arena_printf(arena, "%s.replaced", file).p : NULL;
    struct err err;
    int code;

    if (file && rename(file, aside)) {
        (void)err_errno(&err, errno == EACCES ? ERR_DENIED : ERR_IO,
                        "%s defines the service, and cannot be removed", file);
        return command_failed(&err);
    }
    code = change_service(a, body);
    if (file && (code == EXIT_DONE ? unlink(aside) : rename(aside, file)))
        fprintf(stderr, "weft: warning: %s is left as %s: %s\n", file, aside, strerror(errno));
    else if (file && code == EXIT_DONE)
        fprintf(stderr, "weft: note: this replaces %s, which is removed\n", file);
    return code;
}

/* Wait for a change that the agent has taken, and warn of what it breaks. */
static int await_change(const struct args *a, const struct node *before, struct arena *arena)
{
    const int code = agent_await_registration(a, a->rest[0]);

    dependents_warn(a, before, false, arena);
    return code;
}

static bool drain_covers(struct str drain, const struct service_name *s)
{
    const struct service_name name = service_name_read(drain);

    return str_eq(drain, STR("*")) || (str_eq(name.ns, s->ns) && str_eq(name.service, s->service) &&
                                       (!name.instance.n || str_eq(name.instance, s->instance)));
}

static void warn_if_drained(const struct args *a)
{
    const struct service_name name = service_name_read(str_from(a->rest[0]));
    struct node *list = NULL;
    struct buf answer;
    struct arena arena;
    struct err ignored;

    arena_init(&arena);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    if (agent_request(a, "GET", STR("/drain"), STR_NONE, &answer) != EXIT_DONE ||
        json_read(buf_str(&answer), &arena, &list, &ignored))
        list = NULL;
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        struct str drain = node_text(n, "name");

        if (drain_covers(drain, &name) && !str_eq(node_text(n, "state"), STR("returning")))
            fprintf(stderr,
                    "weft: warning: %s stays drained: callers do not use it until weft undrain "
                    "%.*s\n",
                    a->rest[0], STR_ARG(str_eq(drain, STR("*")) ? STR("--all") : drain));
    }
    buf_done(&answer);
    arena_done(&arena);
}

static int add_run(const struct args *a)
{
    const struct node *before;
    struct json_writer w;
    struct arena arena;
    struct buf body;
    int code;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    w = json_writer(&body);
    json_object(&w, NULL);
    for (size_t i = 1; i < a->rest_count; i++) {
        struct str value = str_from(a->rest[i]), key;

        if (!str_cut(&value, '=', &key)) {
            fprintf(stderr, "weft: \"%s\" is not KEY=VALUE, such as port=8080\n", a->rest[i]);
            buf_done(&body);
            return EXIT_USAGE;
        }
        json_key(&w, key);
        json_str(&w, NULL, value);
    }
    json_end(&w);
    arena_init(&arena);
    before = dependents_take(a, &arena);
    code = put_service(a, buf_str(&body), &arena);
    if (code == EXIT_DONE)
        code = await_change(a, before, &arena);
    if (code == EXIT_DONE)
        warn_if_drained(a);
    if (code == EXIT_DONE && !print_state(a, "registered"))
        printf("service %s is registered\n", a->rest[0]);
    if (code == EXIT_DONE)
        identity_file_update(a, STR_NONE);
    arena_done(&arena);
    buf_done(&body);
    return code;
}

static int remove_run(const struct args *a)
{
    const struct service_name name = service_name_read(str_from(a->rest[0]));
    const struct node *before;
    struct arena arena;
    struct str former;
    int code;

    arena_init(&arena);
    former = identity_file_current(a, &arena);
    before = dependents_take(a, &arena);
    code = change_service(a, STR_NONE);
    if (code == EXIT_UNREACHABLE && !machine_has_no_mesh(a))
        fprintf(stderr,
                "weft: while the agent is stopped, delete the service's file instead: "
                "%s/agent/" SERVICES_ADDED "/%.*s.%.*s%s%.*s.ini\n",
                args_path(a, "state-dir", "WEFT_STATE_DIR", STATE_DIR), STR_ARG(name.ns),
                STR_ARG(name.service), name.instance.n ? "." : "", STR_ARG(name.instance));
    if (code == EXIT_DONE)
        code = await_change(a, before, &arena);
    if (code == EXIT_DONE && !print_state(a, "removed"))
        printf("service %s is removed\n", a->rest[0]);
    if (code == EXIT_DONE)
        identity_file_update(a, former);
    arena_done(&arena);
    return code;
}

static int list_run(const struct args *a)
{
    static const struct table_column columns[] = {
        {"NAMESPACE", "namespace"}, {"NAME", "name"},       {"INSTANCE", "instance"},
        {"PORT", "port"},           {"GATEWAY", "gateway"}, {"REFUSED", "refused"},
        {"HEALTH", "health.state"}, {"DRAINED", "drained"}, {NULL, NULL}};
    static const struct table_column more[] = {{"ONLY LISTED", "onlyListed"}, {NULL, NULL}};
    struct node *root = NULL;
    struct buf answer;
    struct arena arena;
    struct err err;
    int code;

    arena_init(&arena);
    buf_init(&answer, LIMIT_APPLY_BYTES);
    code = agent_request(a, "GET", STR("/status"), STR_NONE, &answer);
    if (code == EXIT_DONE && json_read(buf_str(&answer), &arena, &root, &err))
        code = command_failed(&err);
    if (code == EXIT_DONE && output_is_json(a)) {
        const struct node *list = node_get(root, STR("services"));
        struct output_object o;

        json_node(output_begin(&o), "items", list ? list : node_new(&arena, NODE_LIST));
        output_end(&o);
    } else if (code == EXIT_DONE) {
        table_print_wide(root, node_get(root, STR("services")), columns, more);
    }
    buf_done(&answer);
    arena_done(&arena);
    return code;
}

static const struct flag agent_flags[] = {JSON_FLAG, AGENT_SOCKET_FLAG};
static const struct flag heartbeat_flags[] = {
    {"failure", 'f', FLAG_TEXT, "TEXT", "The service is not healthy, for this public reason."},
    JSON_FLAG,
    AGENT_SOCKET_FLAG,
};

const struct command service_commands[] = {
    {"service add", "SERVICE KEY=VALUE... [flags]",
     "Register a service of this host, or replace one that was added so.",
     "In place of a file in services.d, with the same keys. It stays until it is removed. It "
     "also replaces a file that is as weft join --service has written it. A "
     "mistake in the keys changes nothing. If the server refuses the service, its port stays as it "
     "was until it is granted.\n\n"
     "  weft service add web port=8080 protocol=http check=\"http /healthz\"\n  weft service add "
     "shop/web@second port=8081 service_port=8080",
     agent_flags, COUNT(agent_flags), 2, ARGS_MAX, add_run},
    {"service remove", "SERVICE [flags]",
     "Remove a service that was registered by weft service add.", "  weft service remove web",
     agent_flags, COUNT(agent_flags), 1, 1, remove_run},
    {"service list", "[flags]", "List the services of this host.", NULL, agent_flags,
     COUNT(agent_flags), 0, 0, list_run},
    {"service discover", "[flags]",
     "Propose services: what listens on this host and is not registered.",
     "Prints sections for services.d, named after systemd units and programs. Run it as root to "
     "see programs of all users.\n\n"
     "  weft service discover > /etc/weft/services.d/all.ini",
     services_dir_flags, COUNT(services_dir_flags), 0, 0, discover_run},
    {"service check", "[flags]", "Check services.d without a reload.",
     "Reports all mistakes, as a reload would. The exit code is 4 if there is one.",
     services_dir_flags, COUNT(services_dir_flags), 0, 0, services_check_run},
    {"heartbeat", "SERVICE [flags]", "Tell the agent of this host that a service is healthy.",
     "For services with check = heartbeat TIME in services.d. Without a heartbeat for that time, "
     "callers no longer use the service.\n\n"
     "  weft heartbeat worker\n  weft heartbeat shop/worker --failure \"the queue is full\"",
     heartbeat_flags, COUNT(heartbeat_flags), 1, 1, heartbeat_run},
};
const size_t service_command_count = COUNT(service_commands);
