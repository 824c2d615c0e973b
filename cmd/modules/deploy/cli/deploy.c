/* weft deploy: drains an instance, runs the command that replaces it, and checks the new one.
 * The agent takes all steps but one (deploys.h): the command runs here, with the caller's account,
 * environment and terminal. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/cli/drain_checks.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/host/services/agent_page.h"
#include "cmd/host/services/reload.h"
#include "cmd/modules/deploy/agent/deploy_watch.h"
#include "mesh/base/limits.h"
#include "mesh/base/random.h"
#include "mesh/os/spawn.h"
#include "proxy/upstream/hold.h"

#define POLL_US      50000
#define SLOW_POLL_US 250000 /* in the queue */
#define NO_AGENT_MS  30000  /* for an agent that restarts */
#define UNTOLD_MS    2000   /* after its return, until the wait for the callers is printed */
#define UNHEALTHY_MS 10000  /* after the command, until the wait for health is printed */

struct run {
    const struct args *args;
    uint8_t id[16];
    uint64_t max_unavailable;
    int64_t deadline_ms, timeout_ms, watch_ms;
    pid_t child;                /* 0: it does not run */
    char failure[ERR_TEXT_MAX]; /* of the command */
    char awaited[ERR_TEXT_MAX]; /* as last printed */
    struct buf warnings;        /* those that were printed, each with its newline */
    struct buf request;
    bool has_told_lack, has_told_wait;
    /* When each step was seen; 0: not yet. */
    int64_t turn_ms, command_ms, command_end_ms, healthy_ms;
};

static bool read_flags(struct run *r)
{
    const struct args *a = r->args;

    if (!str_uint(str_from(args_text(a, "max-unavailable", "1")), 1, INT32_MAX,
                  &r->max_unavailable)) {
        fprintf(stderr, "weft: --max-unavailable takes a number from 1\n");
        return false;
    }
    if (args_has(a, "force") && args_refuse(a, "max-unavailable", "with --force"))
        return false;
    if (!drain_read_duration(a, "deadline", "30s", &r->deadline_ms) ||
        !drain_read_duration(a, "timeout", "2m", &r->timeout_ms) ||
        !drain_read_duration(a, "watch", "30s", &r->watch_ms))
        return false;
    if (r->timeout_ms == 0)
        fprintf(stderr, "weft: --timeout must be more than 0\n");
    return r->timeout_ms > 0;
}

/* Only the first request names the service, so that an agent that has lost the deploy does not
 * begin it again. The text is valid until the next call. */
static struct str make_request(struct run *r, bool is_first)
{
    struct json_writer w = json_writer(&r->request);

    buf_clear(&r->request);
    json_object(&w, NULL);
    json_hex(&w, "id", r->id, sizeof(r->id));
    if (is_first) {
        json_cstr(&w, "service", r->args->rest[0]);
        json_uint(&w, "maxUnavailable", r->max_unavailable);
        json_int(&w, "deadlineMs", r->deadline_ms);
        json_int(&w, "timeoutMs", r->timeout_ms);
        json_int(&w, "watchMs", r->watch_ms);
        json_str_if(&w, "sudoUser", str_from(getenv("SUDO_USER")));
        json_flag(&w, "force", args_has(r->args, "force"));
    }
    json_flag(&w, "commandEnded", r->command_end_ms > 0);
    json_str_if(&w, "commandFailure", str_from(r->failure));
    json_end(&w);
    return buf_str(&r->request);
}

/* Send a request, and print its failure. Returns an exit code, or -1 to go on. */
static int post(struct run *r, bool is_first)
{
    struct buf answer;
    int code;

    buf_init(&answer, LIMIT_API_BODY_BYTES);
    code = agent_request(r->args, "POST", STR("/deploy"), make_request(r, is_first), &answer);
    buf_done(&answer);
    return code == EXIT_DONE ? -1 : code;
}

/* ---- the command ---- */

/* The failure goes to the server, so it has no word of the command, which may hold a secret. */
static void start_command(struct run *r)
{
    const char *argv[ARGS_MAX] = {0};
    struct spawn s = spawn_command(argv);
    struct err err;

    memcpy(argv, r->args->rest + 1, (r->args->rest_count - 1) * sizeof(*argv));
    if (output_is_json(r->args))
        s.out = STDERR_FILENO;
    (void)signal(SIGCHLD, SIG_DFL); /* if it is ignored, the exit code is lost */
    r->command_ms = screen_now_ms();
    if (spawn_start(&s, &r->child, &err) == 0)
        return;
    fprintf(stderr, "weft: %s\n", err.text);
    str_fit(r->failure, sizeof(r->failure), STR("the command could not be started"));
    r->child = 0;
    r->command_end_ms = r->command_ms;
}

static void reap_command(struct run *r)
{
    int status;

    if (!r->child || waitpid(r->child, &status, WNOHANG) != r->child)
        return;
    r->child = 0;
    r->command_end_ms = screen_now_ms();
    if (WIFSIGNALED(status))
        (void)snprintf(r->failure, sizeof(r->failure), "the command was killed by signal %d",
                       WTERMSIG(status));
    else if (WEXITSTATUS(status) != 0)
        (void)snprintf(r->failure, sizeof(r->failure), "the command exited with code %d",
                       WEXITSTATUS(status));
}

/* ---- output ---- */

static double seconds(int64_t ms)
{
    return (double)ms / 1000;
}

static void print_rate(const char *label, const struct node *tally, bool with_4xx)
{
    const double percent = (double)node_uint(tally, "calls") / 100;
    const uint64_t failed = node_uint(tally, "failed"), rejected = node_uint(tally, "rejected");

    printf(" (%s: %.*f%%", label, failed > 0, (double)failed / percent);
    if (with_4xx)
        printf(", and %.*f%% got 4xx", rejected > 0, (double)rejected / percent);
    printf(")");
}

static void print_watch(const struct node *state, bool has_passed)
{
    const unsigned long long calls = node_uint(state, "instance.calls"),
                             failed = node_uint(state, "instance.failed");
    const bool has_4xx = node_uint(state, "instance.rejected") > 0;

    printf("watched for %.0f s: %llu call%s", seconds((int64_t)node_uint(state, "watchedMs")),
           calls, calls == 1 ? "" : "s");
    if (failed > 0)
        printf(", %llu failed", failed);
    else if (calls > 0)
        printf(", none failed");
    if (has_4xx)
        printf(", %.*s got 4xx", STR_ARG(node_text(state, "instance.rejected")));
    if (node_uint(state, "others.calls") > 0)
        print_rate("the other instances", node_get(state, STR("others")), has_4xx);
    else if (node_uint(state, "before.calls") > 0)
        print_rate("before the deploy", node_get(state, STR("before")), has_4xx);
    puts(has_passed && calls < DEPLOY_WATCH_CALLS_MIN ? "; too few calls to judge" : "");
}

/* An agent that has restarted lists only the later ones. */
static void print_warnings(struct run *r, struct str lines)
{
    struct str line;

    while (str_cut(&lines, '\n', &line)) {
        if (memmem(buf_cstr(&r->warnings), r->warnings.n, line.p, line.n))
            continue;
        buf_printf(&r->warnings, "%.*s\n", STR_ARG(line));
        fprintf(stderr, "weft: warning: %.*s\n", STR_ARG(line));
    }
}

static void print_return(const struct run *r, const struct node *state)
{
    printf("drained in %.1f s; healthy %.1f s after the command%s\n",
           seconds(r->command_ms - r->turn_ms), seconds(r->healthy_ms - r->command_end_ms),
           node_is_true(state, "unchecked") ? " (it listens, and has no health check)" : "");
    if (node_uint(state, "heldMs") > 0)
        printf("calls were held for up to %.1f s\n", seconds((int64_t)node_uint(state, "heldMs")));
    if (node_uint(state, "during.failed") == 0)
        return;
    printf("calls that failed meanwhile, or whose callers gave up: %.*s\n",
           STR_ARG(node_text(state, "during.failed")));
    if (node_uint(state, "heldMs") >= HOLD_MS)
        printf(
            "a call is held for %d s; download and build before the deploy, not in its command\n",
            HOLD_MS / 1000);
}

static void print_failure(const struct run *r, const struct node *state)
{
    const char *name = r->args->rest[0];

    if (!r->command_ms) {
        fprintf(stderr, "weft: the command was not run: %.*s\n",
                STR_ARG(node_text(state, "detail")));
        return;
    }
    fprintf(stderr, "weft: the deploy of %s has failed: %.*s\n", name,
            STR_ARG(node_text(state, "detail")));
    if (node_uint(state, "exitCode") == EXIT_CONFLICT)
        return;
    fprintf(stderr,
            "weft: %s, and deploys of other instances stop\nweft: go back or forward with weft "
            "deploy %s -- COMMAND, or accept what runs with weft undrain %s\n",
            node_is_true(state, "drained")
                ? "it stays out of use"
                : "it gets only the calls that no other instance can take",
            name, name);
}

static void print_json(const struct run *r, const struct node *state, int code)
{
    static const char *const tallies[] = {"instance", "others", "before", "during"};
    struct str warnings = buf_str(&r->warnings), line;
    struct output_object o;
    struct json_writer *w = output_begin(&o);

    json_cstr(w, "name", r->args->rest[0]);
    json_cstr(w, "state", code == EXIT_DONE ? "deployed" : r->command_ms ? "failed" : "not run");
    json_str_if(w, "reason", node_text(state, "detail"));
    for (size_t i = 0; i < COUNT(tallies); i++)
        json_node(w, tallies[i], node_get(state, str_from(tallies[i])));
    json_uint(w, "heldMs", node_uint(state, "heldMs"));
    json_array(w, "warnings");
    while (str_cut(&warnings, '\n', &line))
        json_str(w, NULL, line);
    json_end(w);
    json_bool(w, "tooFewCalls", node_uint(state, "instance.calls") < DEPLOY_WATCH_CALLS_MIN);
    output_end(&o);
}

static int conclude(const struct run *r, const struct node *state)
{
    const int code = (int)node_uint(state, "exitCode");

    if (code == EXIT_DONE && !r->command_ms) {
        fprintf(stderr, "weft: the command was not run: the turn ended while weft was suspended\n");
        return EXIT_CONFLICT;
    }
    if (r->healthy_ms && r->watch_ms > 0)
        print_watch(state, code == EXIT_DONE);
    (void)fflush(stdout);
    if (code != EXIT_DONE)
        print_failure(r, state);
    else if (node_is_true(state, "drained"))
        fprintf(stderr, "weft: warning: %s stays drained until weft undrain\n", r->args->rest[0]);
    if (output_is_json(r->args))
        print_json(r, state, code);
    return code;
}

/* ---- steps ---- */

static bool is_in(const struct node *state, const char *phases)
{
    return str_has_word(str_from(phases), node_text(state, "phase"));
}

static void show_progress(const struct run *r, const struct node *state)
{
    const int64_t now_ms = screen_now_ms();

    if (is_in(state, "telling finishing"))
        output_progress("waiting for requests in progress (%.0f s)", seconds(now_ms - r->turn_ms));
    else if (is_in(state, "starting") && r->command_end_ms)
        output_progress("waiting for health (%.0f s): %.*s", seconds(now_ms - r->command_end_ms),
                        STR_ARG(node_text(state, "detail")));
    else if (is_in(state, "watching") && r->healthy_ms)
        output_progress("watching (%.0f s): %.*s calls, %.*s failed",
                        seconds((int64_t)node_uint(state, "watchedMs")),
                        STR_ARG(node_text(state, "instance.calls")),
                        STR_ARG(node_text(state, "instance.failed")));
}

/* Act on the agent's state. Returns an exit code, or -1 to go on. */
static int follow(struct run *r, const struct node *state)
{
    const struct str detail = node_text(state, "detail");

    output_progress_clear();
    if (!r->turn_ms && !is_in(state, "waiting"))
        r->turn_ms = screen_now_ms();
    if (!r->turn_ms && detail.n && !str_eq(detail, str_from(r->awaited))) {
        str_fit(r->awaited, sizeof(r->awaited), detail);
        printf("waiting for %s\n", r->awaited);
    }
    (void)fflush(stdout);
    print_warnings(r, node_text(state, "warnings"));
    if (node_is_true(state, "late"))
        print_warnings(r, STR("requests are still in progress at the --deadline; one that lasts "
                              "longer than that can be cut, unless the program finishes it\n"));
    if (is_in(state, "running") && !r->command_ms)
        start_command(r);
    if (is_in(state, "starting") && !r->has_told_lack &&
        screen_now_ms() - r->command_end_ms >= UNHEALTHY_MS) {
        r->has_told_lack = true;
        printf("waiting for health: %.*s\n", STR_ARG(detail));
    }
    if (is_in(state, "watching ended") && r->command_end_ms && !r->healthy_ms && !detail.n) {
        r->healthy_ms = screen_now_ms();
        print_return(r, state);
    }
    if (node_is_true(state, "awaitsCallers") && r->healthy_ms && !r->has_told_wait &&
        screen_now_ms() - r->healthy_ms >= UNTOLD_MS) {
        r->has_told_wait = true;
        printf("waiting for a server to tell callers that it is back\n");
    }
    (void)fflush(stdout);
    show_progress(r, state);
    return node_is_true(state, "over") && !r->child ? conclude(r, state) : -1;
}

static int deploy_run(const struct args *a)
{
    struct run r = {.args = a};
    int64_t heard_ms = screen_now_ms();
    int code;

    if (!read_flags(&r))
        return EXIT_USAGE;
    if (!spawn_finds(a->rest[1])) { /* a mistyped command must not count as a failed deploy */
        fprintf(stderr, "weft: nothing was changed, because there is no program \"%s\"%s\n",
                a->rest[1],
                strchr(a->rest[1], ' ') ? "; for a line of the shell, write -- sh -c '...'" : "");
        return EXIT_NOT_FOUND;
    }
    random_bytes(r.id, sizeof(r.id));
    buf_init(&r.request, LIMIT_API_BODY_BYTES);
    buf_init(&r.warnings, LIMIT_API_BODY_BYTES);
    code = post(&r, true);
    if (code < 0)
        output_divert(a);
    while (code < 0) {
        const struct node *state;
        struct arena arena;

        (void)usleep(*r.awaited && !r.turn_ms ? SLOW_POLL_US : POLL_US);
        reap_command(&r);
        arena_init(&arena);
        state = agent_page_try(a, STR("/deploy"), make_request(&r, false), &arena);
        if (state) {
            heard_ms = screen_now_ms();
            code = follow(&r, state);
        } else if (!r.child && screen_now_ms() - heard_ms > NO_AGENT_MS) {
            code = post(&r, false);
        }
        arena_done(&arena);
    }
    buf_done(&r.request);
    buf_done(&r.warnings);
    return code;
}

static const struct flag flags[] = {
    {"max-unavailable", 0, FLAG_TEXT, "N",
     "Instances that may be in a deploy or down at one time (default 1)."},
    {"deadline", 'd', FLAG_TEXT, "DURATION",
     "How long to wait for requests in progress (default 30s). Each gets this time from its "
     "own start."},
    {"timeout", 't', FLAG_TEXT, "DURATION",
     "How long to hold calls, to wait for health after the command, and to wait for other "
     "instances that are down or for a server (default 2m)."},
    {"watch", 'w', FLAG_TEXT, "DURATION",
     "How long it must stay healthy and serve its calls (default 30s). Too few calls for a "
     "verdict prolong it."},
    {"force", 0, FLAG_SWITCH, NULL,
     "Do not wait for a turn, even if other instances are down or their deploy has failed. It also "
     "replaces a deploy on this host whose command has ended."},
    JSON_FLAG,
    AGENT_SOCKET_FLAG,
};

static const struct command deploy_command = {
    "deploy",
    "SERVICE [flags] -- COMMAND...",
    "Restart a service of this host with a new version, without failing a call.",
    "Waits for its turn among the hosts of the service, moves the calls to other instances, runs "
    "COMMAND, waits until the instance is healthy, and watches its calls. Calls that no other "
    "instance can take are held meanwhile. It can be started on all hosts at once.\n\n"
    "The exit code is 9 if COMMAND fails, and 10 if the instance does not become and stay healthy. "
    "It is 11 if the instance serves no call, leaves a route without an instance, or is clearly "
    "worse in errors or latency than the other instances or, without them, than before. It is 3 if "
    "the instance cannot be watched for lack of a server. Callers use a failed instance only if no "
    "other is available. Until it is deployed again or undrained, deploys of other instances exit "
    "with 5.\n\n"
    "COMMAND is not run if too many instances stay down for all of --timeout (exit code 8), or if "
    "other hosts have the service and no server answers (exit code 3).\n\n"
    "  weft deploy api -- systemctl restart api\n"
    "  weft deploy shop/api --watch 2m -- docker compose up -d api",
    flags,
    COUNT(flags),
    2,
    ARGS_MAX,
    deploy_run};

const struct cli_module deploy_cli = {
    .commands = &deploy_command,
    .command_count = 1,
    .follows = "heartbeat",
    .group = "services",
};
