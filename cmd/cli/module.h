/* The hooks by which a module takes part in the command line. Each may be NULL.
 *
 * Threads:   the command's thread.
 */
#pragma once

#include "cmd/cli/command.h"

struct arena;
struct call;
struct doctor;
struct node;
struct table_column;

/* What a module adds to a command of the core. */
struct command_addition {
    const char *command;
    const struct flag *flags;
    size_t flag_count;
    const char *follows; /* the flag after which the help lists them */
    /* command_run() calls it before the command's own function. It returns an exit code, or -1 to
     * go on. It may be NULL. */
    int (*run)(const struct args *a);
};

/* The places of weft status at which a module may print, in the order of the page. */
enum status_place {
    STATUS_VERDICT,     /* below a verdict about `lead`, and its remedy */
    STATUS_PROBLEMS,    /* after those of the server and the hosts */
    STATUS_INVENTORY,   /* at its end */
    STATUS_FIRST_NOTES, /* before those of the server */
    STATUS_LAST_NOTES,
    STATUS_AGENT, /* on the page of an agent, after its server */
};

struct status_page {
    const struct args *args;
    const char *socket;        /* where to ask for more */
    const struct node *status; /* what has come from there */
    const struct node *lead;   /* the finding that the verdict is about, or NULL */
};

/* A proxy that takes the agent's place on a host. */
struct other_proxy {
    const char *name;                     /* in messages */
    const char *version;                  /* what the server reports as that of such a host */
    bool (*exists)(const struct args *a); /* on this host */
    /* If it does and no agent answers, weft status calls this for its page and its exit code. A
     * proxy that is starting gets `wait_ms` to serve. */
    int (*status)(const struct args *a, bool is_json, int64_t wait_ms);
    /* weft doctor then calls this in place of the agent's checks. */
    void (*doctor)(struct doctor *d);
};

struct cli_module {
    /* command_at() lists them after the command `follows`, of the core or of another module. */
    const struct command *commands;
    size_t command_count;
    const char *follows;
    const char *group;                        /* of weft help --all; one of help.c */
    const struct command_addition *additions; /* a row without a command ends them */

    /* weft status --since calls it before it prints, to add the past to the server's response.
     * Returns -1, or an exit code after it has printed an error. */
    int (*add_history)(struct call *status, int64_t since_ms);
    void (*print_status)(enum status_place place, const struct status_page *page);
    const struct other_proxy *proxy;

    /* weft get calls it before it prints a document or a list of them as a table. It may change
     * them, and returns NULL to leave the choice of columns to others. */
    const struct table_column *(*columns)(struct node *root, struct arena *a);
    void (*on_nothing_found)(const struct args *a); /* weft get calls it; it may print a hint */

    const char *const *install_command; /* weft install runs it last, and ignores its failure */
    const char *credentials_folder;     /* beside the agent's socket; weft leave deletes it */
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct cli_module *const cli_modules[];

/* Return the proxy that takes the agent's place on this host, or NULL. */
const struct other_proxy *other_proxy_here(const struct args *a);
/* The same for a host of the API. */
const struct other_proxy *other_proxy_of(const struct node *host);
