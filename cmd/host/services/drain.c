#include "cmd/host/services/drain.h"

#include <stdio.h>
#include <unistd.h>

#include "cmd/cli/drain_checks.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/common/drain_warning.h"
#include "cmd/host/services/agent_page.h"
#include "cmd/host/services/reload.h"
#include "cmd/host/services/settled.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"

#define POLL_US    50000
#define PREVIEW_MS 3000 /* for the agent to learn of the other instances */

static void print_state(const struct args *a, const char *state)
{
    (void)output_members(a,
                         OUTPUT_MEMBERS("name", a->rest_count ? a->rest[0] : "*", "state", state));
}

/* SERVICE, or --all. */
static bool read_target(const struct args *a, struct buf *path)
{
    if ((a->rest_count == 1) == args_has(a, "all")) {
        fprintf(stderr, "weft: which service? weft %s SERVICE, or --all for all of this host\n",
                a->command->name);
        return false;
    }
    if (a->rest_count)
        get_add_query(path, "service", str_from(a->rest[0]));
    return true;
}

static struct str preview_path(const struct args *a, struct arena *arena)
{
    struct buf path;
    struct str text;

    buf_init(&path, LIMIT_TARGET_BYTES);
    buf_adds(&path, "/drain/preview");
    if (a->rest_count)
        get_add_query(&path, "service", str_from(a->rest[0]));
    text = arena_str(arena, buf_str(&path));
    buf_done(&path);
    return text;
}

/* Asked last, so that the server has the latest calls. Returns true if there are any. */
static bool name_bypassing_callers(const struct args *a)
{
    struct arena arena;
    bool has_any;

    if (args_has(a, "shutdown"))
        return false;
    arena_init(&arena);
    has_any = drain_print_warnings(
        node_first(agent_page_try(a, preview_path(a, &arena), STR_NONE, &arena), "bypassed"));
    arena_done(&arena);
    return has_any;
}

static void print_drained(const struct args *a, const struct node *n)
{
    const char *callers =
        !node_is_true(n, "unconfirmed") && name_bypassing_callers(a) ? "other callers" : "callers";

    if (node_is_true(n, "unconfirmed"))
        fprintf(stderr,
                "warning: no server has confirmed the drain, so it is not known whether another "
                "instance serves. Calls by name are refused, but "
                "programs that get this host's address from DNS, Consul's API or xDS, "
                "callers without mutual TLS, and those of a gateway may still use it\n");
    if (output_is_json(a)) {
        output_node(n);
        return;
    }
    if (a->rest_count)
        output_text("%s is drained: %s do not use it until weft undrain %s\n", a->rest[0], callers,
                    a->rest[0]);
    else if (args_has(a, "shutdown"))
        output_text("this host is drained for its shutdown\n");
    else
        output_text("all services of this host are drained: %s do not use them until weft undrain "
                    "--all\n",
                    callers);
    drain_print_closed(n);
}

/* Return an exit code, or -1 while the drain is in progress. */
static int poll_drain(const struct args *a)
{
    const struct node *row;
    struct buf answer;
    struct node *list = NULL;
    struct arena arena;
    struct err err;
    int code;

    arena_init(&arena);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    output_progress_clear();
    code = agent_request(a, "GET", STR("/drain"), STR_NONE, &answer);
    if (code == EXIT_DONE && json_read(buf_str(&answer), &arena, &list, &err))
        code = command_failed(&err);
    row = drain_find(list, a->rest_count ? a->rest[0] : NULL);
    if (code == EXIT_DONE && (!row || drain_is_returning(row))) {
        fprintf(stderr, "weft: it was brought back into use meanwhile\n");
        code = EXIT_CONFLICT;
    } else if (code == EXIT_DONE && str_eq(node_text(row, "state"), STR("drained"))) {
        print_drained(a, row);
    } else if (code == EXIT_DONE) {
        code = -1;
    }
    buf_done(&answer);
    arena_done(&arena);
    return code;
}

/* With `announces`, the answer takes account of drains that begin on other hosts at this moment. */
static const struct node *read_preview(const struct args *a, struct str path, bool announces,
                                       struct arena *arena)
{
    const int64_t end_ms = screen_now_ms() + PREVIEW_MS;
    const struct node *preview;

    while ((preview = agent_page_try(a, path, announces ? STR("{}") : STR_NONE, arena)) &&
           node_is_true(preview, announces ? "telling" : "pending") && screen_now_ms() < end_ms)
        (void)usleep(POLL_US); /* a signal only shortens it */
    return preview;
}

static bool warn_of_last(const struct args *a, const struct node *first, bool is_of_version,
                         struct arena *arena)
{
    const struct str drained = str_from(a->rest_count ? a->rest[0] : "");

    for (const struct node *n = first; n; n = n->next)
        fprintf(stderr, "warning: %s\n",
                str_cstr(drain_local_warning(n->text, is_of_version, drained, arena)));
    return first != NULL;
}

/* Return EXIT_DONE if the drain may begin. Without a server, any version may be needed. */
static int check_last_instances(const struct args *a)
{
    const struct node *preview;
    const char *lack = NULL;
    struct arena arena;
    struct str path;
    bool is_last;

    arena_init(&arena);
    path = preview_path(a, &arena);
    preview = read_preview(a, path, false, &arena);
    if (preview && !node_first(preview, "last") && !node_first(preview, "lastOfRoute") &&
        !node_is_true(preview, "pending") && !args_has(a, "force"))
        preview = read_preview(a, path, true, &arena);
    is_last = warn_of_last(a, node_first(preview, "last"), false, &arena);
    is_last |= drain_print_warnings(node_first(preview, "lastOfRoute"));
    if (!node_path(preview, "lastOfRoute") &&
        warn_of_last(a, node_first(preview, "lastOfVersion"), true, &arena))
        lack = "a server that knows whether a route needs this version";
    if (!is_last && node_is_true(preview, "pending")) {
        fprintf(stderr, "warning: " DRAIN_UNKNOWN_WARNING "\n");
        lack = "a server that names the other instances";
    }
    lack = preview ? lack : "a running agent";
    arena_done(&arena);
    if (is_last || !lack || !args_has(a, "keep-last"))
        return is_last ? drain_check_last(a) : EXIT_DONE;
    fprintf(stderr, "weft: nothing was drained; --keep-last needs %s\n", lack);
    return EXIT_UNREACHABLE;
}

static int await_drain(const struct args *a, const char *deadline)
{
    const int64_t start_ms = screen_now_ms();
    int code;

    while ((code = poll_drain(a)) < 0) {
        output_progress("draining: waiting for callers and connections (%lld s, deadline %s)",
                        (long long)(screen_now_ms() - start_ms) / 1000, deadline);
        (void)usleep(POLL_US); /* a signal only shortens it */
    }
    return code;
}

static int drain_run(const struct args *a)
{
    const char *deadline = args_text(a, "deadline", "30s");
    const bool is_shutdown = args_has(a, "shutdown");
    struct buf path, answer;
    int code = EXIT_USAGE;

    if ((is_shutdown && args_refuse(a, "force keep-last", "with --shutdown")) ||
        !drain_check_flags(a))
        return EXIT_USAGE;
    buf_init(&path, LIMIT_TARGET_BYTES);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    buf_adds(&path, is_shutdown ? "/drain/shutdown" : "/drain");
    if (is_shutdown && !args_has(a, "all"))
        fprintf(stderr, "weft: --shutdown needs --all\n");
    else if (read_target(a, &path))
        code = is_shutdown ? EXIT_DONE : check_last_instances(a);
    get_add_query(&path, "deadline", str_from(deadline));
    if (*args_text(a, "reason", ""))
        get_add_query(&path, "reason", str_from(args_text(a, "reason", "")));
    if (code == EXIT_DONE)
        code = agent_request(a, "POST", buf_str(&path), STR_NONE, &answer);
    if (code == EXIT_DONE && args_has(a, "no-wait")) {
        (void)name_bypassing_callers(a);
        print_state(a, "draining");
    } else if (code == EXIT_DONE) {
        code = await_drain(a, deadline);
    }
    buf_done(&answer);
    buf_done(&path);
    return code;
}

static int await_return(const struct args *a, int64_t timeout_ms)
{
    const int64_t end_ms = screen_now_ms() + timeout_ms;
    bool has_reported = false;
    int code = -1;

    while (code < 0) {
        const struct node *list, *row;
        struct arena arena;

        (void)usleep(POLL_US); /* a signal only shortens it */
        arena_init(&arena);
        list = agent_page_try(a, STR("/drain"), STR_NONE, &arena);
        row = a->rest_count ? drain_find(list, a->rest[0]) : list ? list->first : NULL;
        has_reported = has_reported || (row && drain_report_down(row));
        code = row && drain_is_returning(row) ? drain_report_return(row, end_ms) : EXIT_DONE;
        arena_done(&arena);
    }
    output_progress_clear();
    return code == EXIT_DONE ? agent_await_settled_alone(a) : code;
}

static int undrain_run(const struct args *a)
{
    struct buf path, answer;
    int64_t timeout_ms;
    int code = EXIT_USAGE;

    if (!drain_read_timeout(a, &timeout_ms))
        return EXIT_USAGE;
    buf_init(&path, LIMIT_TARGET_BYTES);
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    buf_printf(&path, "/undrain?deadline=%lldms", (long long)timeout_ms);
    if (read_target(a, &path))
        code = agent_request(a, "POST", buf_str(&path), STR_NONE, &answer);
    buf_done(&answer);
    buf_done(&path);
    if (code == EXIT_DONE && !args_has(a, "no-wait"))
        code = await_return(a, timeout_ms);
    if (code == EXIT_DONE)
        print_state(a, "undrained");
    return code;
}

static const struct flag drain_flags[] = {
    {"all", 'a', FLAG_SWITCH, NULL, "All services and gateways of this host."},
    {"deadline", 'd', FLAG_TEXT, "DURATION",
     "Time after which connections that are still open are closed (default 30s)."},
    {"shutdown", 0, FLAG_SWITCH, NULL,
     "Only until the agent restarts. The services stay a last resort, and no connection is closed. "
     "Only requests in progress are waited for. "
     "weft-drain.service does this at a shutdown."},
    {"no-wait", 0, FLAG_SWITCH, NULL, "Return at once."},
    DRAIN_FLAGS,
    JSON_FLAG,
    AGENT_SOCKET_FLAG,
};
static const struct flag undrain_flags[] = {
    {"all", 'a', FLAG_SWITCH, NULL, "All services and gateways of this host."},
    UNDRAIN_FLAGS,
    JSON_FLAG,
    AGENT_SOCKET_FLAG,
};

const struct command drain_commands[] = {
    {"drain", "SERVICE [flags]",
     "Take a service of this host out of use, without failing a request.",
     "Callers use other instances from now on. Then connections are asked to end, and those that "
     "remain at the deadline are closed.\n"
     "The service stays out of use, also after a restart, until weft undrain. The command warns if "
     "it drains the last instance of a service or of a route, and names the callers that bypass "
     "the drain. With --keep-last it fails instead; it then also "
     "fails if it cannot find out whether another instance is available. To restart a service, use "
     "weft deploy.\n\n"
     "  weft drain web --keep-last\n  weft drain shop/web --deadline 5m\n  weft drain --all",
     drain_flags, COUNT(drain_flags), 0, 1, drain_run},
    {"undrain", "SERVICE [flags]", "Bring a drained service of this host back into use.",
     "It returns when the service listens, has passed its health check, and is known to callers. "
     "It does not wait for a program that was down before the drain. "
     "It also ends the failure of a deploy.\n\n"
     "  weft undrain web\n  weft undrain --all",
     undrain_flags, COUNT(undrain_flags), 0, 1, undrain_run},
};
