#include "cmd/modules/providers/cli/id_token.h"

#include <string.h>
#include <sys/wait.h>

#include "mesh/format/encoding.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/spawn.h"
#include "pki/jwt.h"
#include "pki/key.h"

#define COMMAND_MS   30000
#define ERRORS_BYTES 600u /* of the command's standard error, in a message */

bool id_token_is_given(const struct args *a)
{
    return args_has(a, "id-token-command") || args_has(a, "id-token-file");
}

static int run_command(const char *command, struct buf *out, struct err *err)
{
    const char *const argv[] = {"/bin/sh", "-c", command, NULL};
    struct spawn s = spawn_command(argv);
    struct buf errors;
    int status, rc;

    s.in = SPAWN_NULL;
    s.has_own_group = true;
    buf_init(&errors, ERRORS_BYTES);
    rc = spawn_run(&s, COMMAND_MS, out, &errors, &status, err);
    if (rc == 0 && !WIFEXITED(status))
        rc = err_set(err, ERR_IO, "it was ended by a signal");
    else if (rc == 0 && WEXITSTATUS(status) != 0)
        rc = err_set(err, ERR_IO, "it has exited with %d", WEXITSTATUS(status));
    else if (rc == 0 && str_trim(buf_str(out)).n == 0)
        rc = err_set(err, ERR_IO, "it has printed nothing");
    if (rc && errors.n > 0) {
        const struct err cause = *err;

        (void)err_set(err, ERR_IO, "%s: %.*s", cause.text, STR_ARG(str_trim(buf_str(&errors))));
    }
    buf_done(&errors);
    return rc;
}

/* The responses of Azure, GitHub, AWS and Vault have the token in one of these members. */
static struct str unwrap(struct str text, struct arena *a)
{
    static const char *const names[] = {"id_token", "access_token",     "value",
                                        "token",    "WebIdentityToken", "data.token"};
    struct node *root;
    struct err none;

    if (!str_starts(text, STR("{")) || json_read(text, a, &root, &none))
        return text;
    for (size_t i = 0; i < COUNT(names); i++) {
        if (node_text(root, names[i]).n > 0)
            return node_text(root, names[i]);
    }
    return text;
}

static int extract(struct buf *text, struct err *err)
{
    struct str token;
    struct arena a;
    struct jwt jwt;
    int rc = 0;

    arena_init(&a);
    encoding_convert(text);
    token = unwrap(arena_str(&a, str_trim(buf_str(text))), &a);
    key_wipe(text->p, text->cap);
    buf_clear(text);
    if (jwt_read(token, &a, &jwt) && jwt.claims)
        buf_add(text, token);
    else /* the text is not shown, since it may be another secret */
        rc = err_set(err, ERR_IO, "its %zu bytes are not a JSON Web Token", token.n);
    arena_done(&a);
    return rc;
}

int id_token_read(const struct args *a, struct buf *out, struct err *err)
{
    const char *command = args_text(a, "id-token-command", NULL);
    const char *file = args_text(a, "id-token-file", "");
    const bool is_input = strcmp(file, "-") == 0;

    if (command && *file)
        return err_set(err, ERR_INVALID, "give --id-token-command or --id-token-file, not both");
    if (is_input && out->n > 0)
        return 0;
    id_token_done(out);
    buf_init(out, 2 * JWT_BYTES_MAX);
    if ((command ? run_command(command, out, err) : file_read_input(file, out, err)) == 0 &&
        extract(out, err) == 0)
        return 0;
    err->code = is_input ? ERR_INVALID : ERR_IO;
    return err_wrap(err, "%s", command ? "--id-token-command" : "--id-token-file");
}

void id_token_done(struct buf *token)
{
    key_wipe(token->p, token->cap);
    buf_done(token);
}
