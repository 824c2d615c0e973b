/* The command tables of all programs. complete.c and manual.c write shell completion and manual
 * pages from them: a placeholder in `usage` or in a flag's `value` (KIND, HOST, FILE, ...) says
 * what is completed there. */
#pragma once

#include "cmd/cli/command.h"

extern const struct command server_commands[];
extern const size_t server_command_count;
extern const struct command agent_commands[];
extern const size_t agent_command_count;
extern const struct command change_commands[];
extern const size_t change_command_count;
extern const struct command history_commands[];
extern const size_t history_command_count;
extern const struct command ctl_commands[];
extern const size_t ctl_command_count;
extern const struct command ca_commands[];
extern const size_t ca_command_count;
extern const struct command login_commands[];
extern const size_t login_command_count;
extern const struct command operator_commands[];
extern const size_t operator_command_count;
extern const struct command host_commands[];
extern const size_t host_command_count;
extern const struct command service_commands[];
extern const size_t service_command_count;
extern const struct command explain_command, schema_command, failures_command,
    policy_suggest_command, doctor_command, status_command, tap_command;
extern const struct command analyze_command, report_command;
extern const struct command agree_command;
extern const struct command allow_command, upgrade_check_command;

/* commands.c: all of them and those of the modules, in the order of help. */
const struct command *command_at(size_t i); /* NULL past the end */
/* Run the command of the arguments, after what modules add to it. Returns an exit code. */
int command_run(const struct args *a);
/* The following take a result of command_at(). */
struct str command_group(const struct command *c); /* of a module's command; otherwise empty */
bool command_is_hidden(const struct command *c);   /* for programs, not for people */
/* Only systemd units run it. It has a manual page, but help and completion do not list it. */
bool command_is_for_units(const struct command *c);
bool command_is_listed(const struct command *c); /* neither hidden nor for units */
/* Do the words of `name` stand at the front of argv? Returns how many, 0 for no. */
int command_match(const char *name, int argc, char *const *argv);
const char *exit_code_text(int code); /* NULL past the last */

int completion_run(const struct args *a); /* weft completion SHELL: complete.c */
int complete_run(const struct args *a);   /* what may stand at the cursor */
int manual_run(const struct args *a);     /* weft man [PAGE]: manual.c */
