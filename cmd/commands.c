/* The tables of all programs as one list, and the commands about the command line itself. */
#include <stdio.h>
#include <string.h>

#include "cmd/cli/command.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/commands.h"
#include "cmd/host/services/drain.h"
#include "cmd/host/install/installation.h"
#include "cmd/reference_pages.h"
#include "cmd/server/offline/passphrase.h"
#include "mesh/base/arena.h"
#include "mesh/base/version.h"
#include "pki/library.h"

static const char *const exit_codes[] = {
    [EXIT_DONE] = "done",
    [EXIT_FINDINGS] = "findings, or a difference",
    [EXIT_USAGE] = "the command line is wrong",
    [EXIT_UNREACHABLE] = "no server can be reached",
    [EXIT_REFUSED] = "rejected by validation",
    [EXIT_CONFLICT] = "conflict with another change",
    [EXIT_DENIED] = "not allowed",
    [EXIT_NOT_FOUND] = "not found",
    [EXIT_TIMEOUT] = "timed out waiting",
    [EXIT_COMMAND_FAILED] = "the command of a deploy, or the check of a rollout, has failed",
    [EXIT_UNHEALTHY] = "the new instance or version is not healthy",
    [EXIT_CALLS_FAIL] = "the new instance or version fails calls",
};

const char *exit_code_text(int code)
{
    return code >= 0 && (size_t)code < COUNT(exit_codes) ? exit_codes[code] : NULL;
}

static int version_run(const struct args *a)
{
    if (!output_members(a, OUTPUT_MEMBERS("version", WEFT_VERSION, "commit", version_commit,
                                          "tlsLibrary", pki_library())))
        printf("weft %s (commit %s, %s)\n", WEFT_VERSION, version_commit, pki_library());
    return EXIT_DONE;
}

static int exit_codes_run(const struct args *a)
{
    struct output_object o;
    struct json_writer *w;

    if (!output_is_json(a)) {
        for (int i = 0; exit_code_text(i); i++)
            printf("%d  %s\n", i, exit_code_text(i));
        return EXIT_DONE;
    }
    w = output_begin(&o);
    json_array(w, "items");
    for (int i = 0; exit_code_text(i); i++) {
        json_object(w, NULL);
        json_int(w, "code", i);
        json_cstr(w, "meaning", exit_code_text(i));
        json_end(w);
    }
    json_end(w);
    output_end(&o);
    return EXIT_DONE;
}

static const struct flag flags[] = {JSON_FLAG};

#define INSTALL_FLAGS                                                                              \
    {"prefix", 0, FLAG_TEXT, "DIR", "/usr/local (the default) or /usr; with --root, any folder."}, \
    {"root", 0, FLAG_TEXT, "DIR", "Change only the files below this folder, and not the host."},   \
    JSON_FLAG
static const struct flag install_flags[] = {INSTALL_FLAGS};
static const struct flag uninstall_flags[] = {
    INSTALL_FLAGS, {"purge", 0, FLAG_SWITCH, NULL, "Also remove settings, state and logs."}};

static const struct command own_commands[] = {
    {"install", "[flags]", "Install this file, with its account, units and manual pages.",
     "It enables no unit. In an upgrade it prints what weft upgrade check does, and restarts the server and the agent if they run. A second "
     "run changes nothing. It refuses a host that has the package, or an upgrade that is not prepared.\n\n  sudo ./weft install",
     install_flags, COUNT(install_flags), 0, 0, install_run},
    {"uninstall", "[flags]", "Remove what weft install, make install or a tarball put in place.",
     "It stops the units, removes the agent's rules and opens the guarded ports. The account is "
     "removed if weft created it and no state or logs remain. If the package is installed as well, only the files go, "
     "and the daemons restart with those of the package.",
     uninstall_flags, COUNT(uninstall_flags), 0, 0, uninstall_run},
    {"version", "", "Print the version, as weft --version does.", NULL, flags, COUNT(flags),
     0, 0, version_run},
    {"exit-codes", "", "List the exit codes and their meaning.", NULL, flags, COUNT(flags),
     0, 0, exit_codes_run},
    {"completion", "SHELL", "Print the completion script of a shell: bash, zsh or fish.",
     "weft install installs the scripts. To load one by hand:\n\n  . <(weft completion bash)", NULL, 0, 1, 1,
     completion_run},
    {"man", "[PAGE]", "Print a manual page, or list the pages.",
     "weft install installs the pages. To read one by hand:\n\n  weft man weft-apply.1 | man -l -", NULL, 0, 0,
     1, manual_run},
    {"complete", "-- WORD...", "", NULL, NULL, 0, 0, ARGS_MAX, complete_run},
    {"reference", "DIR", "", NULL, NULL, 0, 1, 1, reference_pages_run},
};

/* All commands, with what modules add. The first call of command_at() makes the list. */
static struct {
    struct arena arena;
    struct entry {
        struct command command;
        const char *group;
    } *entries;
    size_t count;
} all;

static void add_flags(struct command *c, const struct command_addition *x)
{
    struct flag *joined = ARENA_ARRAY(&all.arena, c->flag_count + x->flag_count, struct flag);
    size_t count = 0;

    for (size_t i = 0; i < c->flag_count; i++) {
        joined[count++] = c->flags[i];
        for (size_t k = 0; k < x->flag_count && strcmp(c->flags[i].name, x->follows) == 0; k++)
            joined[count++] = x->flags[k];
    }
    c->flags = joined;
    c->flag_count = count;
}

/* Add the rows, each with the commands of the modules that follow it. */
static void add_commands(const struct command *rows, size_t count, const char *group)
{
    for (size_t i = 0; i < count; i++) {
        struct entry *e = &all.entries[all.count++];

        *e = (struct entry){rows[i], group};
        for (const struct cli_module *const *m = cli_modules; *m; m++) {
            for (const struct command_addition *x = (*m)->additions; x && x->command; x++) {
                if (strcmp(x->command, rows[i].name) == 0)
                    add_flags(&e->command, x);
            }
            if ((*m)->commands && strcmp((*m)->follows, rows[i].name) == 0)
                add_commands((*m)->commands, (*m)->command_count, (*m)->group);
        }
    }
}

static void list_commands(void)
{
    const struct {
        const struct command *rows;
        size_t count;
    } tables[] = {{server_commands, server_command_count},
                  {agent_commands, agent_command_count},
                  {change_commands, change_command_count},
                  {&allow_command, 1},
                  {&agree_command, 1},
                  {history_commands, history_command_count},
                  {ctl_commands, ctl_command_count},
                  {&status_command, 1},  {&doctor_command, 1},
                  {host_commands, host_command_count},
                  {operator_commands, operator_command_count},
                  {login_commands, login_command_count},
                  {ca_commands, ca_command_count},
                  {&passphrase_command, 1},
                  {service_commands, service_command_count},
                  {drain_commands, COUNT(drain_commands)},
                  {&explain_command, 1},  {&failures_command, 1},  {&tap_command, 1},
                  {&policy_suggest_command, 1},
                  {&analyze_command, 1},
                  {&report_command, 1},
                  {&upgrade_check_command, 1},
                  {&schema_command, 1},
                  {own_commands, COUNT(own_commands)}};
    size_t count = 0;

    for (size_t t = 0; t < COUNT(tables); t++)
        count += tables[t].count;
    for (const struct cli_module *const *m = cli_modules; *m; m++)
        count += (*m)->command_count;
    arena_init(&all.arena);
    all.entries = ARENA_ARRAY(&all.arena, count, struct entry);
    for (size_t t = 0; t < COUNT(tables); t++)
        add_commands(tables[t].rows, tables[t].count, NULL);
}

const struct command *command_at(size_t i)
{
    if (!all.entries)
        list_commands();
    return i < all.count ? &all.entries[i].command : NULL;
}

struct str command_group(const struct command *c)
{
    return str_from(CONTAINER((uintptr_t)c, struct entry, command)->group);
}

int command_run(const struct args *a)
{
    int code = -1;

    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        for (const struct command_addition *x = (*m)->additions; x && x->command; x++) {
            if (code < 0 && x->run && strcmp(x->command, a->command->name) == 0)
                code = x->run(a);
        }
    }
    return code < 0 ? a->command->run(a) : code;
}

bool command_is_hidden(const struct command *c)
{
    return !*c->summary;
}

bool command_is_for_units(const struct command *c)
{
    static const char *const names[] = {"agent guard", "agent hand-over",
                                        "agent resolved",   "agent setup", "server etcd",
                                        "agent chown", "server chown"};

    for (size_t i = 0; i < COUNT(names); i++) {
        if (strcmp(c->name, names[i]) == 0)
            return true;
    }
    return str_eq(command_group(c), STR("units"));
}

bool command_is_listed(const struct command *c)
{
    return !command_is_hidden(c) && !command_is_for_units(c);
}

int command_match(const char *name, int argc, char *const *argv)
{
    struct str rest = str_from(name), word;
    int n = 0;

    while (str_next(&rest, ' ', &word)) {
        if (n >= argc || !str_eq(str_from(argv[n]), word))
            return 0;
        n++;
    }
    return n;
}
