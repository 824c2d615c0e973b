/* Commands and their flags as tables: parsing, --help and usage errors come from the same rows.
 *
 * Ownership: values point into argv.
 * Threads:   start-up only.
 */
#pragma once

#include "cmd/common/tell.h"
#include "mesh/base/base.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

enum flag_kind { FLAG_SWITCH, FLAG_TEXT, FLAG_REPEATED };

struct flag {
    const char *name; /* long, without dashes */
    char letter;      /* 0: none */
    enum flag_kind kind;
    const char *value; /* its name in help: "FILE" */
    const char *help;  /* one sentence */
};

/* The flag of commands that make a state folder; its value goes to owner_open(). */
#define OWNER_FLAG                                                                                 \
    {"user", 'u', FLAG_TEXT, "NAME",                                                               \
     "For root: the service's account, which will own the files (default: weft, if that "          \
     "account exists and the folder is the default one)."}

/* For output.h. args_check() refuses other values. */
#define JSON_FLAG {"output", 'o', FLAG_TEXT, "text|json", "Output format (default text)."}

/* Limit (Documents): Flags of a command, and likewise its arguments. If exceeded: Exit code 2. */
#define ARGS_MAX 2000

struct args {
    const struct command *command;
    struct {
        const struct flag *flag;
        const char *value;
    } given[ARGS_MAX];
    size_t given_count;
    const char *rest[ARGS_MAX]; /* what is not a flag */
    size_t rest_count;
    /* Lists all commands. If it is set, asking for a flag that none of them has fails an assertion. */
    const struct command *(*command_at)(size_t i);
    struct api_user user; /* for calls to the API and for messages (call.h) */
};

struct command {
    const char *name;    /* "token create" */
    const char *usage;   /* "[flags] KIND[/NAME]" */
    const char *summary; /* one line for the list */
    const char *details; /* paragraphs for its own help, with examples */
    const struct flag *flags;
    size_t flag_count;
    size_t rest_min, rest_max;
    int (*run)(const struct args *a); /* returns an exit code */
};

/* "--flag value", "--flag=value", "-f value", "-n5"; "--" ends flags. ERR_INVALID names the flag
 * and what is near it. */
int args_parse(const struct command *c, int argc, char **argv, struct args *out,
               struct err *err) MUST_USE;
/* Refuse what a command would ignore: a value that is none of its flag's "a|b|c" (text and table
 * stand for each other), and an empty argument or value, as from a variable that is not set. Only
 * TEXT and a list may be empty. */
int args_check(struct args *a, struct err *err) MUST_USE;
/* If one of the flags in `names` (separated by blanks) is given, print that it has no effect
 * `where` and return true. */
bool args_refuse(const struct args *a, const char *names, const char *where) MUST_USE;
/* The same as a warning, for a flag that a release has accepted there. Scripts depend on it, so it is
 * refused only if going on would do harm (test/e2e/cli/test_released_flags.py). */
void args_warn(const struct args *a, const char *names, const char *where);
bool args_has(const struct args *a, const char *name);
const char *args_text(const struct args *a, const char *name, const char *otherwise);
const char *args_nth(const struct args *a, const char *name,
                     size_t n); /* repeated; NULL past the end */
/* For a flag --output with more forms than JSON_FLAG. Prints an error for those, and returns false. */
bool args_wants_json(const struct args *a, bool *is_json);

/* Print "weft: error text" and return the exit code that fits its kind. */
int command_failed(const struct err *err);

/* What to run next, for people: by systemd where it runs and the unit is installed. "weft-agent" gives
 * "systemctl enable --now weft-agent", else `otherwise`. */
const char *command_start_hint(const char *unit, const char *otherwise);

/* Where things are, by flag, environment and default (in this order): the flag's name is e.g.
 * "state-dir", the variable WEFT_STATE_DIR. */
bool args_path_is_default(const struct args *a, const char *flag, const char *variable);
const char *args_path(const struct args *a, const char *flag, const char *variable,
                      const char *otherwise);
/* Print the text as an error. Returns EXIT_USAGE. */
int command_usage_error(const char *text);
