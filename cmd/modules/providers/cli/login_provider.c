#include "cmd/modules/providers/cli/login_provider.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/access/login.h"
#include "cmd/modules/providers/cli/id_token.h"
#include "cmd/modules/providers/cli/login_flow.h"
#include "mesh/base/limits.h"
#include "mesh/base/secret.h"
#include "mesh/format/json_writer.h"
#include "pki/key.h"

#define JSON          "application/json"
#define COMMAND_TRIES 4
#define KEYS_WAIT_MS  15000 /* for the server to fetch a new key, which it does once in 10 s */

/* The context that `weft login` without an address renews. */
static int load_former(const struct args *a, struct arena *arena, struct context *out,
                       struct err *err)
{
    const char *name = args_text(a, "name", NULL);

    if (!name && context_current(arena, &name, err))
        return -1;
    if (strcmp(name, CONTEXT_LOCAL) == 0)
        return err_set(err, ERR_INVALID, "give the address of the mesh, which weft address prints");
    return context_load(name, arena, out, err);
}

static bool has_piped_input(void)
{
    struct stat input;

    return fstat(STDIN_FILENO, &input) == 0 && (S_ISFIFO(input.st_mode) || S_ISREG(input.st_mode));
}

/* Do the arguments ask for a provider, or for the renewal of such a login? */
static bool is_chosen(const struct args *a, struct arena *arena)
{
    struct context former;
    struct err none;

    if (args_has(a, "provider") || args_has(a, "device") || args_has(a, "port") ||
        args_has(a, "token-only") || id_token_is_given(a))
        return true;
    if (a->rest_count > 0)
        return token_is_address(str_from(a->rest[0]));
    return !args_has(a, "token-file") && !has_piped_input() &&
           load_former(a, arena, &former, &none) == 0 && former.provider.n > 0;
}

static int find_mesh(const struct args *a, struct arena *arena, struct context *out,
                     struct err *err)
{
    *out = (struct context){.roots.count = 1};
    if (a->rest_count == 0 ? load_former(a, arena, out, err)
                           : token_parse_address(str_from(a->rest[0]), &out->token, err))
        return -1;
    if (a->rest_count > 0)
        memcpy(out->roots.pins[0], out->token.pin, HASH_BYTES);
    out->token_text = STR_NONE;
    if (args_has(a, "provider") && !str_eq(out->provider, str_from(args_text(a, "provider", "")))) {
        out->provider = str_from(args_text(a, "provider", ""));
        out->port = 0;
    }
    out->is_device = args_has(a, "device") || (out->is_device && !args_has(a, "port"));
    return args_has(a, "server")
               ? context_set_server(out, str_from(args_text(a, "server", "")), arena, err)
               : 0;
}

static int choose_provider(const struct node *list, struct str name, struct arena *a,
                           const struct node **out, struct err *err)
{
    struct str names = STR("");

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        *out = n;
        if (name.n > 0 ? str_eq(node_text(n, "name"), name) : list->count == 1)
            return 0;
        names = arena_printf(a, "%.*s%s%.*s", STR_ARG(names), names.n ? ", " : "",
                             STR_ARG(node_text(n, "name")));
    }
    if (names.n == 0)
        return err_set(err, ERR_MISSING,
                       "no IdentityProvider of this mesh has a login for people; use --provider "
                       "with --id-token-command, or a token of weft operator create");
    return err_set(err, name.n > 0 ? ERR_MISSING : ERR_INVALID,
                   "choose with --provider one of those that have a login for people: %.*s",
                   STR_ARG(names));
}

static int ask_person(struct call *c, struct context *mesh, struct login_flow *flow)
{
    int code = call_ask_json(c, "GET", STR("/v1/login"));
    struct err err;

    if (code >= 0)
        return code;
    if (choose_provider(c->root ? node_get(node_copy(&c->arena, c->root), STR("items")) : NULL,
                        mesh->provider, &c->arena, &flow->provider, &err))
        return command_failed(&err);
    mesh->provider = node_text(flow->provider, "name");
    flow->is_device = mesh->is_device;
    flow->port = mesh->port;
    if (login_flow_run(flow, &c->arena, &err) == 0)
        return -1;
    code = command_failed(&err);
    return flow->has_timed_out ? EXIT_TIMEOUT : code;
}

/* The command runs only after a server has shown that it is of this mesh. */
static int read_ready_token(struct call *c, const struct context *mesh, struct login_flow *flow)
{
    struct buf token = {0};
    struct err err;
    int code;

    if (mesh->provider.n == 0) {
        fprintf(stderr, "weft: --provider is missing: the name of the IdentityProvider\n");
        return EXIT_USAGE;
    }
    code = call_ask(c, "GET", STR("/healthz"), "*/*", NULL, STR_NONE);
    if (code < 0 && id_token_read(c->args, &token, &err))
        code = command_failed(&err);
    flow->id_token = arena_str(&c->arena, buf_str(&token));
    id_token_done(&token);
    return code;
}

static int exchange(struct call *c, struct str provider, const struct login_flow *flow,
                    bool may_repeat)
{
    const int64_t until_ms = screen_now_ms() + KEYS_WAIT_MS;
    struct secret body;
    struct json_writer w = json_writer(&body.buf);
    struct err err;
    int rc;

    secret_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_str(&w, "provider", provider);
    json_str(&w, "idToken", flow->id_token);
    json_str_if(&w, "accessToken", flow->access_token);
    json_end(&w);
    while ((rc = call_send(c, "POST", STR("/v1/login"), JSON, JSON, secret_str(&body), &err)) ==
               0 &&
           c->status == 503 && screen_now_ms() < until_ms)
        (void)sleep(1);
    secret_done(&body);
    if (rc && err.code == ERR_UNKNOWN && may_repeat) {
        c->status = 504;
        return -1;
    }
    return rc ? command_failed(&err) : -1;
}

/* Some issuers give the same token to all jobs that ask within one second. A credential whose
 * response was lost does no harm. */
static bool needs_new_token(const struct call *c)
{
    return c->status == 504 || call_cause(c) == CAUSE_TOKEN_SPENT;
}

static int get_credential(struct call *c, struct context *mesh, struct login_flow *flow)
{
    for (int tries = 1;; tries++) {
        const bool may_repeat = tries < COMMAND_TRIES && args_has(c->args, "id-token-command");
        int code = id_token_is_given(c->args) ? read_ready_token(c, mesh, flow)
                                              : ask_person(c, mesh, flow);

        if (code < 0)
            code = exchange(c, mesh->provider, flow, may_repeat);
        if (code >= 0 || c->status < 300)
            return code;
        if (!may_repeat || !needs_new_token(c))
            return call_refused(c);
        (void)sleep((unsigned)tries);
    }
}

static bool has_conflict(const struct args *a, uint16_t *port)
{
    uint64_t number = 0;

    if (args_refuse(a, "token-file", "with a provider") ||
        (args_has(a, "token-only") && a->rest_count > 0 &&
         args_refuse(a, "name", "with --token-only")) ||
        (id_token_is_given(a) && args_refuse(a, "device port", "with a ready token")) ||
        (args_has(a, "device") && args_refuse(a, "port", "with --device")))
        return true;
    if (args_has(a, "port") && !str_uint(str_from(args_text(a, "port", "")), 1, 65535, &number)) {
        fprintf(stderr, "weft: --port: write a number from 1 to 65535\n");
        return true;
    }
    *port = (uint16_t)number;
    return false;
}

/* The address may have other endpoints than the token, such as those of a balancer. */
static void keep_endpoints(const struct context *mesh, struct arena *a, struct context *out)
{
    struct str list = STR("");

    for (size_t i = 0; i < mesh->token.endpoint_count; i++)
        list = arena_printf(a, "%.*s%s%s", STR_ARG(list), i ? "," : "", mesh->token.endpoints[i]);
    str_fit(out->learned, sizeof(out->learned), list);
}

/* Returns -1 with the new context in *out, which has a name only if it renews one; otherwise prints
 * the error and returns an exit code. */
static int get_context(struct call *c, struct context *out)
{
    struct login_flow flow = {0};
    struct context mesh;
    const char *name;
    uint16_t port;
    struct err err;
    int code;

    if (has_conflict(c->args, &port))
        return EXIT_USAGE;
    if (find_mesh(c->args, &c->arena, &mesh, &err))
        return command_failed(&err);
    if (port)
        mesh.port = port;
    name = mesh.name;
    mesh.name = NULL; /* so that it is not saved without a token */
    c->socket = call_remote;
    c->context = &mesh;
    code = get_credential(c, &mesh, &flow);
    c->context = NULL;
    if (code >= 0)
        return code;
    if (context_of_token(node_text(c->root, "token"), mesh.server, &c->arena, out, &err))
        return command_failed(&err);
    keep_endpoints(&mesh, &c->arena, out);
    out->name = name;
    out->provider = mesh.provider;
    out->is_device = mesh.is_device;
    out->port = mesh.port;
    return -1;
}

/* Print the token for $WEFT_TOKEN. It names the addresses by which this command has reached the
 * mesh, since those that the server knows may be behind a balancer. */
static int print_token(const struct args *a, const struct context *x)
{
    struct str list = x->server.n > 0 ? x->server : str_from(x->learned), endpoint;
    struct token token = x->token;
    struct secret text;
    struct err err;
    int rc;

    token.endpoint_count = 0;
    while (token.endpoint_count < TOKEN_ENDPOINTS_MAX && str_next(&list, ',', &endpoint))
        str_fit(token.endpoints[token.endpoint_count++], TOKEN_ENDPOINT_MAX, endpoint);
    secret_init(&text, TOKEN_MAX + 1);
    rc = token_format(&token, &text.buf, &err);
    if (rc == 0 && !output_members(a, OUTPUT_MEMBERS("token", buf_cstr(&text.buf))))
        puts(buf_cstr(&text.buf));
    key_wipe(&token, sizeof(token));
    secret_done(&text);
    return rc ? command_failed(&err) : EXIT_DONE;
}

/* GitHub, GitLab and most other CI systems set $CI. */
static void warn_of_saved_job(const struct args *a)
{
    if (id_token_is_given(a) && getenv("CI"))
        fprintf(stderr, "weft: warning: the credential is saved, so the next job with this home "
                        "folder can use it; use --token-only and $WEFT_TOKEN\n");
}

static int log_in(struct call *c)
{
    const struct args *a = c->args;
    struct context x = {0};
    struct err err;
    int code;

    if (args_has(a, "name") && context_check_name(args_text(a, "name", ""), &err))
        return command_failed(&err);
    code = get_context(c, &x);
    if (code >= 0)
        return code;
    if (args_has(a, "token-only"))
        return print_token(a, &x);
    code = login_save(c, &x);
    if (code == EXIT_DONE)
        warn_of_saved_job(a);
    return code;
}

int login_provider_run(const struct args *a)
{
    struct call c;

    call_init(&c, a);
    return call_done(&c, is_chosen(a, &c.arena) ? log_in(&c) : -1);
}
