/* Lets weft join and weft login use the token of an identity provider. weft address prints what
 * they need, and weft provider check judges such a token. */
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/host/join.h"
#include "cmd/modules/providers/cli/id_token.h"
#include "cmd/modules/providers/cli/login_provider.h"
#include "mesh/base/limits.h"

#define JSON         "application/json"
#define KEYS_WAIT_MS 12000 /* for the server to fetch a new key, which it does once in 10 s */

static void print_address(const struct node *response)
{
    screen_print(node_text(response, "address"));
    putchar('\n');
}

static int address_run(const struct args *a)
{
    return call_and_print(a, "GET", STR("/v1/address"), STR_NONE, print_address);
}

static void print_value(const struct node *n)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, LIMIT_API_BODY_BYTES);
    json_node(&w, NULL, n);
    screen_print(buf_str(&text));
    buf_done(&text);
}

static void print_rule(const struct node *rule)
{
    const struct node *found = node_get(rule, STR("found"));

    printf("  rule %.*s: ", STR_ARG(node_text(rule, "rule")));
    if (node_is_true(rule, "fits")) {
        printf("fits\n");
        return;
    }
    printf("the claim ");
    print_value(node_get(rule, STR("claim")));
    printf(" is %s", found ? "" : "absent");
    if (found)
        print_value(found);
    printf(", and must be among ");
    print_value(node_get(rule, STR("values")));
    putchar('\n');
}

static void print_use(const struct node *root, const char *name)
{
    const struct node *use = node_get(root, str_from(name)), *rules = node_get(use, STR("rules"));

    if (!rules)
        return;
    printf("%-6s %s: ", name,
           !node_is_true(use, "allowed") ? "refused"
           : node_is_true(root, "valid") ? "allowed"
                                         : "would be allowed");
    screen_print(node_text(use, "detail"));
    putchar('\n');
    for (const struct node *n = rules->first; n; n = n->next)
        print_rule(n);
}

static void print_check(const struct node *root)
{
    const struct node *claims = node_get(root, STR("claims"));

    printf("claims\n");
    for (const struct node *n = claims ? claims->first : NULL; n; n = n->next) {
        printf("  ");
        screen_print(n->key);
        printf(": ");
        print_value(n);
        putchar('\n');
    }
    printf("token  %s", node_is_true(root, "valid") ? "valid" : "not valid: ");
    screen_print(node_text(root, "detail"));
    putchar('\n');
    print_use(root, "join");
    print_use(root, "login");
}

static int ask(struct call *c, struct str token)
{
    const int64_t until_ms = screen_now_ms() + KEYS_WAIT_MS;
    const struct str path = arena_printf(&c->arena, "/v1/providers/%s/check",
                                         call_escaped(&c->arena, str_from(c->args->rest[0])));
    struct buf body;
    struct json_writer w = json_writer(&body);
    int code;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_str(&w, "idToken", token);
    json_end(&w);
    while ((code = call_ask(c, "POST", path, JSON, JSON, buf_str(&body))) < 0 &&
           node_is_true(c->root, "awaitsKeys") && screen_now_ms() < until_ms)
        (void)sleep(1);
    id_token_done(&body);
    return code;
}

static int check_run(const struct args *a)
{
    struct buf token = {0};
    struct call c;
    struct err err;
    int code;

    if (!id_token_is_given(a)) {
        fprintf(stderr, "weft: give --id-token-file or --id-token-command\n");
        return EXIT_USAGE;
    }
    call_init(&c, a);
    code = id_token_read(a, &token, &err) ? command_failed(&err) : ask(&c, buf_str(&token));
    id_token_done(&token);
    if (code >= 0)
        return call_done(&c, code);
    if (!output_response(a, &c.body))
        print_check(c.root);
    return call_done(&c, node_is_true(c.root, "valid") && (node_is_true(c.root, "join.allowed") ||
                                                           node_is_true(c.root, "login.allowed"))
                             ? EXIT_DONE
                             : EXIT_FINDINGS);
}

static const struct flag address_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};
static const struct flag check_flags[] = {ID_TOKEN_FLAGS, JSON_FLAG, CALL_SOCKET_FLAG};

static const struct command provider_commands[] = {
    {"address", "", "Print the address of the mesh, for weft join and weft login by a provider.",
     "It has the servers' addresses and the hash of the root's key, and is no secret. It changes\n"
     "with weft ca rotate --root; the previous one works until the next such rotation.",
     address_flags, COUNT(address_flags), 0, 0, address_run},
    {"provider check", "NAME [flags]", "Show how an IdentityProvider judges a token.",
     "It prints the token's claims and, for each rule, the condition that fails. The server\n"
     "fetches the issuer's keys anew. The token is not spent.\n"
     "The exit code is 1 if the token admits nobody. A "
     "rule's\n"
     "from and maxHosts, and claims that only UserInfo has, are not considered.\n\n"
     "  weft provider check aws --id-token-file token.jwt",
     check_flags, COUNT(check_flags), 1, 1, check_run},
};

static int join_by_id_token(const struct args *a)
{
    if (args_has(a, "provider") != id_token_is_given(a))
        return command_usage_error(
            "--provider goes together with --id-token-command or --id-token-file");
    if (!args_has(a, "provider"))
        return -1;
    if (args_has(a, "bundle") && args_refuse(a, "provider", "with --bundle"))
        return EXIT_USAGE;
    return join_by_provider(a, args_text(a, "provider", NULL), id_token_read);
}

static const struct flag join_flags[] = {
    {"provider", 0, FLAG_TEXT, "NAME",
     "Join with a token of this IdentityProvider, at the address of the mesh."},
    ID_TOKEN_FLAGS,
};

static const struct flag login_flags[] = {
    {"provider", 0, FLAG_TEXT, "NAME",
     "The IdentityProvider (default: the only one with a login)."},
    {"device", 0, FLAG_SWITCH, NULL, "Log in with a code, in a browser on any machine."},
    {"port", 0, FLAG_TEXT, "PORT",
     "The port to which the browser returns (default: as the provider says)."},
    {"token-only", 0, FLAG_SWITCH, NULL, "Print the credential for $WEFT_TOKEN, and save nothing."},
    ID_TOKEN_FLAGS,
};

static const struct command_addition additions[] = {
    {"join", join_flags, COUNT(join_flags), "bundle", join_by_id_token},
    {"login", login_flags, COUNT(login_flags), "server", login_provider_run},
    {0},
};

const struct cli_module providers_cli = {
    .commands = provider_commands,
    .command_count = COUNT(provider_commands),
    .follows = "context use",
    .group = "operators",
    .additions = additions,
};
