/* weft rollout: its flags, its signals and its check. */
#include "cmd/cli/module.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/common/tell.h"
#include "cmd/ctl/get.h"
#include "cmd/modules/rollout/common/rollout.h"
#include "cmd/operation/tree.h"
#include "mesh/base/mem.h"
#include "mesh/os/spawn.h"

struct run {
    struct args args; /* a copy, whose user notices signals */
    pid_t check;      /* 0: it does not run */
    bool has_noticed;
};

static volatile sig_atomic_t has_signal;

static struct run *run_of(const struct api_user *user)
{
    return CONTAINER((uintptr_t)user, struct run, args.user);
}

static void on_signal(int number)
{
    has_signal = number;
}

/* A second SIGINT or SIGTERM ends the command, and leaves the rest to the server. */
static void catch_signals(void)
{
    const struct sigaction action = {.sa_handler = on_signal,
                                     .sa_flags = (int)(SA_RESTART | SA_RESETHAND)};

    (void)sigaction(SIGINT, &action, NULL);
    (void)sigaction(SIGTERM, &action, NULL);
    if (signal(SIGHUP, on_signal) == SIG_IGN) /* as under nohup */
        (void)signal(SIGHUP, SIG_IGN);
}

static bool is_interrupted(void)
{
    return has_signal != 0;
}

/* A signal ends only one wait, since taking the rollout back waits too. */
static bool pause_for(const struct api_user *user, int64_t ms)
{
    struct run *r = run_of(user);

    (void)fflush(stdout); /* a pipeline shows each step as it ends */
    if ((!has_signal || r->has_noticed) && !call_user.pause(user, ms))
        return false;
    if (!has_signal || r->has_noticed)
        return true;
    r->has_noticed = true;
    return false;
}

static int start_check(struct run *r, unsigned percent)
{
    const char *const argv[] = {"/bin/sh", "-c", args_text(&r->args, "check", ""), NULL};
    struct spawn s = spawn_command(argv);
    char text[STR_UINT_MAX];
    struct err err;

    (void)snprintf(text, sizeof(text), "%u", percent);
    (void)setenv("WEFT_PERCENT", text, 1);
    (void)signal(SIGCHLD, SIG_DFL); /* if it is ignored, the exit code is lost */
    output_progress_clear();
    s.in = SPAWN_NULL;
    s.out = STDERR_FILENO;
    s.has_own_group = true;
    return spawn_start(&s, &r->check, &err) ? tell_failure(&r->args.user, &err) : -1;
}

static int check(const struct api_user *user, unsigned percent)
{
    struct run *r = run_of(user);
    int status;

    if (!r->check)
        return start_check(r, percent);
    if (waitpid(r->check, &status, WNOHANG) != r->check)
        return -1;
    r->check = 0;
    return status == 0 ? EXIT_DONE : EXIT_COMMAND_FAILED;
}

static void show(const struct api_user *user, const struct node *result)
{
    if (output_is_json(&run_of(user)->args))
        output_node(result);
}

static const struct node *read_flags(const struct args *a, struct arena *arena)
{
    static const char *const members[][2] = {
        {"from", "from"},         {"to", "to"},
        {"hold", "hold"},         {"route", "route"},
        {"steps", "steps"},       {"each", "each"},
        {"max-p95", "maxP95"},    {"max-failures", "maxFailures"},
        {"min-calls", "minCalls"}};
    struct node *options = node_new(arena, NODE_MAP);

    for (size_t i = 0; i < COUNT(members); i++)
        tree_set(arena, options, members[i][1], str_from(args_text(a, members[i][0], NULL)));
    return options;
}

static int run_rollout(const struct args *a)
{
    struct rollout_request q = {.service = str_from(a->rest[0]),
                                .ns = args_text(a, "namespace", "default"),
                                .show = show,
                                .check = args_has(a, "check") ? check : NULL,
                                .is_interrupted = is_interrupted};
    struct arena arena;
    struct run *r;
    int code;

    if ((args_has(a, "abort") &&
         args_refuse(a, "from to hold route steps each max-failures max-p95 min-calls check",
                     "with --abort")) ||
        (args_has(a, "hold") && args_refuse(a, "check", "with --hold")))
        return EXIT_USAGE;
    if (args_has(a, "to"))
        catch_signals();
    r = MEM_NEW(struct run);
    r->args = *a;
    r->args.user.pause = pause_for;
    arena_init(&arena);
    q.options = args_has(a, "abort") ? NULL : read_flags(a, &arena);
    code = rollout_run(&r->args.user, &q);
    if (r->check)
        spawn_kill(r->check);
    arena_done(&arena);
    mem_free(r);
    return code;
}

static const struct flag flags[] = {
    {"from", 0, FLAG_TEXT, "VERSION", "The version that has the calls."},
    {"to", 0, FLAG_TEXT, "VERSION", "The version that is to get them."},
    {"steps", 0, FLAG_TEXT, "PERCENTS", "Its share at each step (default 5,25,50,100)."},
    {"each", 0, FLAG_TEXT, "DURATION", "The length of a step (default 5m)."},
    {"max-failures", 0, FLAG_TEXT, "PERCENT",
     "By how much its share of failures may exceed the old version's (default 1%)."},
    {"max-p95", 0, FLAG_TEXT, "DURATION",
     "The limit of its 95th percentile (default: five times the old version's, and the same for "
     "the median)."},
    {"min-calls", 0, FLAG_TEXT, "N", "The calls that it needs to pass a step (default 100)."},
    {"check", 0, FLAG_TEXT, "COMMAND",
     "A shell command that must succeed at the end of each step. It gets $WEFT_PERCENT."},
    {"route", 0, FLAG_TEXT, "NAME", "Change and judge only the route or rule with this name."},
    {"hold", 0, FLAG_TEXT, "VERSION", "Send all calls to this version at once."},
    {"abort", 0, FLAG_SWITCH, NULL, "Take back the rollout that is running."},
    GET_NAMESPACE_FLAG,
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

static const struct command command = {
    "rollout",
    "SERVICE --from VERSION --to VERSION [flags]",
    "Move calls to a new version in steps, and take that back if it is worse.",
    "A version is a value of the label version. Each step changes the weights of the HTTP rules "
    "that lead to --from, and compares the failures and the latency of both versions. Missing "
    "routes, subsets and Services are created. A step that cannot be judged lasts up to three "
    "times --each. If the command is killed, the server takes the step back.\n\n"
    "The exit code is 0 if all steps have passed, and 5 if somebody else has changed a route. The "
    "rollout was taken back with 11 (failures or latency), 10 (no healthy instance), 9 (--check), "
    "8 (it could not be judged) and 1 (interrupted). While only the new version has a healthy "
    "instance, a take-back waits for the old one, and the code is 4; --hold then keeps the new "
    "one. Failures that both versions have count against neither, but if they are new or "
    "affect most calls, the step cannot be judged.\n\n"
    "  weft rollout web --hold v1\n"
    "  weft rollout web --from v1 --to v2\n"
    "  weft rollout web --from v1 --to v2 --steps 10,50,100 --each 2m --max-p95 300ms\n"
    "  weft rollout web --abort",
    flags,
    COUNT(flags),
    1,
    1,
    run_rollout};

const struct cli_module rollout_cli = {
    .commands = &command,
    .command_count = 1,
    .follows = "revert",
    .group = "changes",
};
