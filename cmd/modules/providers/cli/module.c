/* Lets weft join and weft login use the token of an identity provider, and checks such tokens. */
#include "cmd/cli/module.h"
#include "cmd/host/join.h"
#include "cmd/modules/providers/cli/id_token.h"
#include "cmd/modules/providers/cli/login_provider.h"
#include "cmd/modules/providers/cli/provider.h"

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
