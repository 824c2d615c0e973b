/* weft login, logout, whoami and context: using a server from another machine. */
#include "cmd/ctl/access/login.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/cli/remote.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/secret_input.h"
#include "cmd/cli/table.h"
#include "cmd/cli/token_file.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/server_account.h"

static void print_list(const char *before, const struct node *list)
{
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        printf("%s", n == list->first ? before : ", ");
        screen_print(n->text);
    }
}

static void print_identity(const struct node *who)
{
    struct str expires = node_text(who, "expires");

    screen_print(node_text(who, "name"));
    printf(", role ");
    screen_print(node_text(who, "role"));
    print_list(" in ", node_get(who, STR("namespaces")));
    print_list(" and view in ", node_get(who, STR("viewNamespaces")));
    printf("%s", node_is_true(who, "readOwn") ? " (reads nothing else)" : "");
    printf("%s", expires.n ? ", until " : "");
    screen_print(expires);
    putchar('\n');
}

/* ---- login ---- */

static int read_context(const struct args *a, struct arena *arena, struct context *out,
                        struct err *err)
{
    const char *file = args_text(a, "token-file", NULL);
    struct buf text;
    int rc = 0;

    if (file && a->rest_count)
        return err_set(err, ERR_INVALID, "give TOKEN or --token-file, not both");
    buf_init(&text, 2 * TOKEN_MAX);
    if (a->rest_count)
        buf_adds(&text, a->rest[0]);
    else
        rc = file ? file_read_input(file, &text, err)
                  : secret_input_ask("Token", "token", &text, err);
    token_file_clean(&text);
    if (rc == 0)
        rc =
            context_of_token(buf_str(&text), str_from(args_text(a, "server", "")), arena, out, err);
    buf_done(&text);
    return rc;
}

static struct str address_of(const struct context *x)
{
    return x->server.n ? x->server : str_from(x->token.endpoints[0]);
}

static int choose_name(const struct args *a, const struct context *x, struct arena *arena,
                       const char **name, struct err *err)
{
    *name =
        x->name ? x->name : args_text(a, "name", arena_str(arena, http_host_name(address_of(x))).p);
    if (strcmp(*name, CONTEXT_LOCAL) == 0)
        return err_set(err, ERR_INVALID,
                       "the context " CONTEXT_LOCAL
                       " is this machine's socket; use another --name");
    return context_check_name(*name, err);
}

int login_save(struct call *c, struct context *x)
{
    const char *name;
    struct err err;
    int code;

    if (choose_name(c->args, x, &c->arena, &name, &err))
        return command_failed(&err);
    c->socket = call_remote;
    c->context = x;
    code = call_ask_json(c, "GET", STR("/v1/whoami"));
    c->context = NULL;
    if (code >= 0)
        return code;
    x->name = name;
    if (context_save(x, &err) || context_set_current(name, &err))
        return command_failed(&err);
    remote_warn_of_override(name);
    if (output_is_json(c->args) && c->root) {
        node_set(c->root, STR("context"), node_string(&c->arena, str_from(name)));
        output_node(c->root);
    } else {
        printf("logged in as ");
        print_identity(c->root);
        printf("the current context is %s\n", name);
    }
    return EXIT_DONE;
}

static int login_run(const struct args *a)
{
    struct context x = {0};
    struct call c;
    struct err err;

    call_init(&c, a);
    if ((args_has(a, "name") && context_check_name(args_text(a, "name", ""), &err)) ||
        read_context(a, &c.arena, &x, &err))
        return call_done(&c, command_failed(&err));
    return call_done(&c, login_save(&c, &x));
}

static int whoami_run(const struct args *a)
{
    return call_and_print(a, "GET", STR("/v1/whoami"), STR_NONE, print_identity);
}

/* ---- contexts ---- */

/* Sets *name to the context that the command acted on, and may set the end of the message. */
typedef int context_fn(const struct args *a, struct arena *arena, const char **name,
                       const char **after, struct err *err);

static int change_context(const struct args *a, context_fn *change, const char *before)
{
    const char *name, *after = "";
    struct arena arena;
    struct err err;
    int code = EXIT_DONE;

    arena_init(&arena);
    if (change(a, &arena, &name, &after, &err)) {
        code = command_failed(&err);
    } else if (output_is_json(a)) {
        struct node *result = node_new(&arena, NODE_MAP);

        node_set(result, STR("context"), node_string(&arena, str_from(name)));
        output_node(result);
    } else {
        printf("%s%s%s\n", before, name, after);
    }
    arena_done(&arena);
    return code;
}

/* Revoke the credential of a login by a provider. */
static int revoke_login(const struct args *a, struct context *x, struct err *err)
{
    struct call c;
    int result;

    call_init(&c, a);
    c.socket = call_remote;
    c.context = x;
    result = call_send_json(&c, "DELETE", STR("/v1/login"), err);
    if (result == 0 && c.status != 200 && c.status != 401)
        result = err_set(err, ERR_IO, "the server answered %u", c.status);
    (void)call_done(&c, EXIT_DONE);
    return result;
}

/* The token leaves this machine even if it cannot be revoked. */
static int log_out(const struct args *a, struct arena *arena, const char **name, const char **after,
                   struct err *err)
{
    const char *current;
    struct context x;
    struct err failure;
    bool is_login, is_left;

    if (context_current(arena, &current, err))
        return -1;
    *name = a->rest_count ? a->rest[0] : current;
    if (strcmp(*name, CONTEXT_LOCAL) == 0)
        return err_set(err, ERR_MISSING, "the context " CONTEXT_LOCAL " has no token to remove");
    is_login = context_load(*name, arena, &x, &failure) == 0 && x.provider.n > 0;
    is_left = is_login && revoke_login(a, &x, &failure) != 0;
    *after = is_login ? ", and revoked its credential"
                      : "; its token is valid until it expires or is revoked";
    if (context_delete(*name, err) ||
        (strcmp(*name, current) == 0 && context_set_current(CONTEXT_LOCAL, err)))
        return -1;
    if (is_left)
        return err_set(err, failure.code,
                       "removed the context %s, but its credential is still valid; have an "
                       "administrator run weft operator revoke %s: %s",
                       *name, x.token.id, failure.text);
    return 0;
}

/* Revoke the token of the environment. Returns an exit code, or -1 if the server says that it is
 * not of a login. A token that does not work is an error: a job whose login has failed must not end
 * the context that somebody else has saved. */
static int revoke_variable(const struct args *a)
{
    struct call c;
    struct err err;

    call_init(&c, a);
    c.socket = call_remote;
    if (call_send_json(&c, "DELETE", STR("/v1/login"), &err))
        return call_done(&c, command_failed(&err));
    if (c.status == 409)
        return call_done(&c, -1);
    if (c.status != 200)
        return call_done(&c, call_refused(&c));
    if (!output_response(a, &c.body))
        printf("revoked the credential in the environment\n");
    return call_done(&c, EXIT_DONE);
}

static int logout_run(const struct args *a)
{
    const bool has_token = getenv("WEFT_TOKEN") || str_from(getenv("WEFT_TOKEN_FILE")).n > 0;
    const int code = a->rest_count == 0 && has_token ? revoke_variable(a) : -1;

    if (code >= 0)
        return code;
    return change_context(a, log_out, "removed the context ");
}

static int use(const struct args *a, struct arena *arena, const char **name, const char **after,
               struct err *err)
{
    struct context x;

    *after = "";
    *name = a->rest[0];
    if (strcmp(*name, CONTEXT_LOCAL) != 0 && context_load(*name, arena, &x, err))
        return -1;
    remote_warn_of_override(*name);
    return context_set_current(*name, err);
}

static int use_run(const struct args *a)
{
    return change_context(a, use, "the current context is ");
}

static struct node *describe(struct arena *a, const char *name, const char *current)
{
    struct node *item = node_new(a, NODE_MAP);
    struct str server = str_from(server_account_socket()), id = STR("");
    struct context x;
    struct err damaged;

    if (strcmp(name, CONTEXT_LOCAL) != 0) {
        server = STR("(damaged)");
        if (context_load(name, a, &x, &damaged) == 0) {
            server = arena_str(a, address_of(&x));
            id = arena_str(a, str_from(x.token.id));
        }
    }
    node_set(item, STR("name"), node_string(a, str_from(name)));
    node_set(item, STR("current"), node_bool(a, strcmp(name, current) == 0));
    node_set(item, STR("server"), node_string(a, server));
    node_set(item, STR("credential"), node_string(a, id));
    return item;
}

static int list_contexts(struct arena *a, bool is_json, struct err *err)
{
    static const struct table_column columns[] = {{"NAME", "name"},
                                                  {"CURRENT", "current"},
                                                  {"SERVER", "server"},
                                                  {"CREDENTIAL", "credential"},
                                                  {NULL, NULL}};
    struct node *root = node_new(a, NODE_MAP), *items = node_new(a, NODE_LIST);
    const char **names, *current;
    size_t count;

    if (context_current(a, &current, err) || context_list(a, &names, &count, err))
        return -1;
    node_append(items, describe(a, CONTEXT_LOCAL, current));
    for (size_t i = 0; i < count; i++)
        node_append(items, describe(a, names[i], current));
    node_set(root, STR("items"), items);
    if (is_json)
        output_node(root);
    else
        table_print(root, items, columns);
    return 0;
}

static int list_run(const struct args *a)
{
    struct arena arena;
    struct err err;
    int rc;

    arena_init(&arena);
    rc = list_contexts(&arena, output_is_json(a), &err);
    arena_done(&arena);
    return rc ? command_failed(&err) : EXIT_DONE;
}

static const struct flag login_flags[] = {
    {"token-file", 0, FLAG_TEXT, "FILE", "Read the token from a file."},
    {"name", 0, FLAG_TEXT, "NAME", "Name of the context (default: the server's host)."},
    {"server", 0, FLAG_TEXT, "HOST:PORT", "Use this address instead of those in the token."},
    JSON_FLAG,
};
static const struct flag whoami_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};
static const struct flag flags[] = {JSON_FLAG};

const struct command login_commands[] = {
    {"login", "[ADDRESS | TOKEN] [flags]", "Log in, to use a server from this machine.",
     "With the ADDRESS that weft address prints, you log in at an IdentityProvider of the mesh: in "
     "a\n"
     "browser, with --device, or with a ready token as in a CI job. weft login alone renews such "
     "a\n"
     "login.\n\n"
     "A TOKEN comes from weft operator create. Without TOKEN or --token-file it is read from the\n"
     "terminal or standard input, which keeps it out of the shell's history. A job can also set it "
     "as\n"
     "$WEFT_TOKEN, without a login.\n\n"
     "The credential is saved as a context in ~/.config/weft, which becomes the current one.\n\n"
     "  weft login weftmesh1.... --name prod\n"
     "  WEFT_TOKEN=$(weft login weftmesh1.... --provider ci --id-token-file id.jwt --token-only)",
     login_flags, COUNT(login_flags), 0, 1, login_run},
    {"logout", "[CONTEXT]", "Remove a context and its token from this machine.",
     "The default is a login in $WEFT_TOKEN, or else the current context. The credential of a\n"
     "login by a provider is revoked. To end any other, use weft operator revoke.",
     flags, COUNT(flags), 0, 1, logout_run},
    {"whoami", "", "Show the name and role with which the server is called.", NULL, whoami_flags,
     COUNT(whoami_flags), 0, 0, whoami_run},
    {"context list", "", "List the servers to which you are logged in.", NULL, flags, COUNT(flags),
     0, 0, list_run},
    {"context use", "CONTEXT", "Choose the server that commands call.",
     "The context \"local\" is the server's socket on this machine.", flags, COUNT(flags), 1, 1,
     use_run},
};

const size_t login_command_count = COUNT(login_commands);
