/* One binary: finds the command in the tables and runs it. */
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>

#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/capture/deputy_process.h"
#include "cmd/agent/capture/keeper.h"
#include "cmd/cli/code_help.h"
#include "cmd/cli/command.h"
#include "cmd/cli/terminal.h"
#include "cmd/commands.h"
#include "cmd/help.h"
#include "cmd/suggest.h"
#include "mesh/base/clock.h"
#include "mesh/base/version.h"
#include "mesh/os/launcher.h"
#include "mesh/os/notify.h"

static int usage(FILE *to, int code)
{
    help_overview(to);
    return code;
}

static bool is_help(const char *word)
{
    return strcmp(word, "--help") == 0 || strcmp(word, "-h") == 0;
}

/* Name the command that was probably meant. Returns false if there is none. */
static bool print_suggestion(int argc, char **argv, bool is_group)
{
    const char *meant;
    struct arena a;

    arena_init(&a);
    meant = suggest_command(argc, argv, &a);
    if (meant)
        fprintf(stderr, "weft: unknown command \"%s%s%s\"; try: %s\n", argv[0],
                is_group && argc > 1 ? " " : "", is_group && argc > 1 ? argv[1] : "", meant);
    arena_done(&a);
    return meant != NULL;
}

static int refuse_arguments(const struct args *args, const struct err *err)
{
    const char *meant;
    struct arena a;

    arena_init(&a);
    meant = suggest_for_arguments(args, &a);
    fprintf(stderr, "weft: %s%s%s\n", err->text, meant ? "; try: " : "", meant ? meant : "");
    arena_done(&a);
    return EXIT_USAGE;
}

static bool wants_all_help(int argc, char **argv)
{
    return argc == 2 && (strcmp(argv[0], "help") == 0 || is_help(argv[0])) &&
           str_has_word(STR("--all -a all"), str_from(argv[1]));
}

static int unknown(int argc, char **argv, bool wants_help)
{
    bool is_group = false;
    const struct command *c;

    for (size_t i = 0; (c = command_at(i)); i++) {
        size_t n = strlen(argv[0]);

        is_group = is_group || (strncmp(c->name, argv[0], n) == 0 && c->name[n] == ' ');
    }
    if (!(is_group && wants_help) && print_suggestion(argc, argv, is_group))
        return EXIT_USAGE;
    if (!is_group) {
        fprintf(stderr, "weft: unknown command \"%s\" (weft help --all lists them)\n", argv[0]);
        return EXIT_USAGE;
    }
    if (argc > 1 && !is_help(argv[1]))
        fprintf(stderr, "weft: unknown command \"%s %s\"; there are:\n", argv[0], argv[1]);
    help_subcommands(wants_help ? stdout : stderr, argv[0]);
    return wants_help ? EXIT_DONE : EXIT_USAGE;
}

/* The service manager starts a service anew at once, as it has to after a crash. One that cannot start would fill the log: so
 * starts that fail take this long. */
#define FAILED_START_MS 5000

/* Or until we are told to stop. */
static void wait_ms(int64_t ms)
{
    const struct timespec limit = {ms / 1000, ms % 1000 * 1000000};
    sigset_t stop;

    sigemptyset(&stop);
    sigaddset(&stop, SIGTERM);
    sigaddset(&stop, SIGINT);
    if (sigprocmask(SIG_BLOCK, &stop, NULL) == 0)
        (void)sigtimedwait(&stop, NULL, &limit); /* either way it is over */
}

/* systemd reads our exit codes as names of its own (4: NOPERMISSION), so a process of a unit ends
 * with the number of sysexits.h that means the same. */
static int unit_exit_status(int code)
{
    static const int statuses[] = {
        [EXIT_FINDINGS] = EX_DATAERR,        [EXIT_USAGE] = EX_USAGE,
        [EXIT_UNREACHABLE] = EX_UNAVAILABLE, [EXIT_REFUSED] = EX_CONFIG,
        [EXIT_CONFLICT] = EX_TEMPFAIL,       [EXIT_DENIED] = EX_NOPERM,
        [EXIT_NOT_FOUND] = EX_NOINPUT,       [EXIT_TIMEOUT] = EX_TEMPFAIL,
    };

    return code > 0 && (size_t)code < COUNT(statuses) ? statuses[code] : code;
}

/* The exit code, as whoever started us reads it. In other people's units the command line's codes stay. */
static int run(const struct command *c, const struct args *args)
{
    bool is_ours = strncmp(c->name, "agent ", 6) == 0 || strncmp(c->name, "server ", 7) == 0;
    bool is_of_unit = is_ours && notify_is_of_unit(), is_service = is_ours && notify_is_service();
    bool is_daemon = str_ends(str_from(c->name), STR(" run")); /* not the unit's ExecReload */
    int64_t start_ms = clock_running_ms(), end_ms;
    int code = command_run(args);

    end_ms = clock_running_ms();
    /* What is missing before `join` or `init` is not tried again. */
    if (is_service && is_daemon && code != EXIT_DONE && code != EXIT_NOT_FOUND &&
        end_ms - start_ms < FAILED_START_MS)
        wait_ms(FAILED_START_MS - (end_ms - start_ms));
    return is_of_unit ? unit_exit_status(code) : code;
}

int main(int argc, char **argv)
{
    const struct command *c, *best = NULL;
    struct args args;
    struct err err;
    int words = 0;

    if (argc > 0 && strcmp(argv[0], KEEPER_NAME) == 0) /* started so by the agent only */
        return capture_keeper_run();
    if (argc > 0 && strcmp(argv[0], BACKSTOP_HOLDER_NAME) == 0) /* likewise */
        return backstop_hold(argc, argv);
    if (argc > 0 && strcmp(argv[0], DEPUTY_NAME) == 0) /* likewise */
        return deputy_main(argc, argv);
    if (argc > 0 && strcmp(argv[0], LAUNCHER_NAME) == 0) /* by either daemon */
        return launcher_main();
    version_commit = WEFT_COMMIT;
    terminal_guard();
    (void)signal(SIGPIPE, SIG_IGN); /* a peer's absence is a return value, never a death */
    (void)signal(SIGCHLD, SIG_DFL); /* whoever started us may ignore it; we wait for programs that we run */
    argc--;
    argv++;
    if (wants_all_help(argc, argv)) {
        help_all(stdout);
        return EXIT_DONE;
    }
    if (argc > 1 && strcmp(argv[0], "help") == 0 && !is_help(argv[1])) {
        int code = argc == 2 ? code_help_print(argv[1]) : -1;

        if (code >= 0)
            return code;
        argc--;
        argv++; /* `weft help token create` is `weft token create --help` */
        for (size_t i = 0; (c = command_at(i)); i++) {
            if (command_match(c->name, argc, argv)) {
                help_command(c);
                return EXIT_DONE;
            }
        }
        return unknown(argc, argv, argc == 1);
    }
    if (argc > 0 && strcmp(argv[0], "--version") == 0)
        argv[0] += strlen("--");
    if (argc == 0)
        return usage(stderr, EXIT_USAGE);
    if (strcmp(argv[0], "help") == 0 || is_help(argv[0]))
        return usage(stdout, EXIT_DONE);
    for (size_t i = 0; (c = command_at(i)); i++) {
        int n = command_match(c->name, argc, argv);

        if (n > words) {
            words = n;
            best = c;
        }
    }
    if (!best)
        return unknown(argc, argv, argc > 1 && is_help(argv[1]));
    if (args_parse(best, argc - words, argv + words, &args, &err) ||
        (!command_is_hidden(best) && !args_has(&args, "help") && args_check(&args, &err)))
        return refuse_arguments(&args, &err);
    if (args_has(&args, "help")) {
        help_command(best);
        return EXIT_DONE;
    }
    args.command_at = command_at;
    return run(best, &args);
}
