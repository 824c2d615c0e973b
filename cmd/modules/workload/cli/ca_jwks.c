/* weft ca jwks: the keys that sign the JWTs of services, and the files that verifiers fetch. */
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/table.h"
#include "cmd/modules/workload/agent/jwts.h"
#include "mesh/base/limits.h"
#include "mesh/os/file.h"

#define PATH           "/v1/authority/jwks"
#define KEY_MS         60000 /* to make a key on a busy server */
#define POLL_MS        250
#define KEYS_FILE      "jwks.json"
#define DISCOVERY_FILE ".well-known/openid-configuration"

/* Each flag is also the last segment of its route. */
static const struct change {
    const char *flag, *advice;
} changes[] = {
    {"new-key", "When all verifiers have the new key, run: weft ca jwks --use-new-key"},
    {"use-new-key", "Tokens get the new key when they are renewed."},
    {"drop-other-keys", "Verifiers accept the other keys until they fetch the keys again. For "
                        "Vault, repeat: vault write auth/jwt/config ..."},
};

/* ---- files ---- */

/* OpenID Connect Discovery 1.0, section 3, without the endpoints for a login. */
static void write_discovery(struct str issuer, struct json_writer *w)
{
    static const struct str claims[] = {STR_INIT("iss"),     STR_INIT("sub"), STR_INIT("aud"),
                                        STR_INIT("iat"),     STR_INIT("exp"), STR_INIT("namespace"),
                                        STR_INIT("account"), STR_INIT("host")};

    json_object(w, NULL);
    json_str(w, "issuer", issuer);
    json_strf(w, "jwks_uri", "%.*s/" KEYS_FILE, STR_ARG(issuer));
    json_strs(w, "response_types_supported", &STR("id_token"), 1);
    json_strs(w, "subject_types_supported", &STR("public"), 1);
    json_strs(w, "id_token_signing_alg_values_supported", &STR("RS256"), 1);
    json_strs(w, "claims_supported", claims, COUNT(claims));
    json_end(w);
}

static int make_folders(const char *dir, struct arena *a, struct err *err)
{
    const mode_t mask = umask(022); /* a web server has to read them */
    int rc = file_mkdirs(arena_printf(a, "%s/.well-known", dir).p, 0755, err);

    (void)umask(mask);
    return rc;
}

static int write_files(const char *dir, const struct node *state, struct arena *a, struct err *err)
{
    const struct node *keys = node_get(state, STR("jwks"));
    struct buf text;
    struct json_writer w = json_writer(&text);
    int rc;

    if (!keys)
        return err_set(err, ERR_IO, "the server's response has no keys");
    buf_init(&text, LIMIT_API_BODY_BYTES);
    w.indent = 2;
    json_node(&w, NULL, keys);
    buf_addc(&text, '\n');
    rc = file_write(arena_printf(a, "%s/" KEYS_FILE, dir).p, buf_str(&text), 0644, err);
    buf_clear(&text);
    w = json_writer(&text);
    w.indent = 2;
    write_discovery(node_text(state, "issuer"), &w);
    buf_addc(&text, '\n');
    if (rc == 0)
        rc = file_write(arena_printf(a, "%s/" DISCOVERY_FILE, dir).p, buf_str(&text), 0644, err);
    buf_done(&text);
    return rc;
}

/* ---- the command ---- */

static bool has_key(const struct node *state)
{
    const struct node *items = node_get(state, STR("items"));

    return items && items->count > 0;
}

static int check_state(const struct node *state, struct err *err)
{
    if (node_text(state, "issuer").n == 0)
        return err_set(err, ERR_CONFLICT,
                       "the server signs no JWTs: set service_jwt_issuer in server.ini, and "
                       "restart it");
    if (!has_key(state))
        return err_set(err, ERR_CONFLICT, "there is no key yet: see weft status");
    return 0;
}

static void print_state(const struct node *state, const char *dir, const struct change *change)
{
    static const struct table_column columns[] = {
        {"KEY", "id"}, {"STATE", "state"}, {"SINCE", "since"}, {"UNTIL", "until"}, {0}};

    printf("issuer  ");
    screen_print(node_text(state, "issuer"));
    printf("\n\n");
    table_print(state, node_get(state, STR("items")), columns);
    if (dir)
        output_text("\nPublish the folder %s, with .well-known, at the issuer's URL.\n", dir);
    else if (change)
        output_text("\nIf you publish the keys, write them again with --dir.\n");
    if (change)
        output_text("%s\n", change->advice);
}

static int ask(struct call *c, const struct change *change)
{
    struct str path = change ? arena_printf(&c->arena, PATH "/%s", change->flag) : STR(PATH);

    return call_ask_json(c, change ? "POST" : "GET", path);
}

/* A server that has just got the setting is still making its first key. */
static int await_first_key(struct call *c)
{
    const int64_t end_ms = screen_now_ms() + KEY_MS;
    const struct args *a = c->args;
    int code = -1;

    while (code < 0 && node_text(c->root, "issuer").n && !has_key(c->root) &&
           screen_now_ms() < end_ms) {
        output_progress("waiting for the first key");
        (void)usleep(POLL_MS * 1000);
        (void)call_done(c, 0);
        call_init(c, a);
        code = ask(c, NULL);
    }
    output_progress_clear();
    return code;
}

static int jwks_run(const struct args *a)
{
    const char *dir = args_text(a, "dir", NULL);
    const struct change *change = NULL;
    struct call c;
    struct err err;
    int code;

    for (size_t i = 0; i < COUNT(changes); i++) {
        if (!args_has(a, changes[i].flag))
            continue;
        if (change) {
            fprintf(stderr, "weft: --%s and --%s are separate steps: give one of them\n",
                    change->flag, changes[i].flag);
            return EXIT_USAGE;
        }
        change = &changes[i];
    }
    call_init(&c, a);
    c.timeout_ms = MAX(c.timeout_ms, KEY_MS);
    if (dir && change && make_folders(dir, &c.arena, &err)) /* before anything is changed */
        return call_done(&c, command_failed(&err));
    code = ask(&c, change);
    if (code < 0)
        code = await_first_key(&c);
    if (code >= 0)
        return call_done(&c, code);
    if (check_state(c.root, &err) ||
        (dir && (make_folders(dir, &c.arena, &err) || write_files(dir, c.root, &c.arena, &err))))
        return call_done(&c, command_failed(&err));
    if (!output_response(a, &c.body))
        print_state(c.root, dir, change);
    return call_done(&c, EXIT_DONE);
}

static const struct flag jwks_flags[] = {
    {"dir", 0, FLAG_TEXT, "DIR", "Write " KEYS_FILE " and " DISCOVERY_FILE " to DIR."},
    {"new-key", 0, FLAG_SWITCH, NULL, "Make a new key. It is listed, but does not sign yet."},
    {"use-new-key", 0, FLAG_SWITCH, NULL,
     "Sign with the new key. The former one stays listed for a day."},
    {"drop-other-keys", 0, FLAG_SWITCH, NULL,
     "List only the key that signs, as after a leak. Agents replace the tokens of the others."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

static const struct command ca_jwks_command = {
    "ca jwks",
    "[flags]",
    "Show, publish or replace the keys that sign the JWTs of services.",
    "The servers make a key when service_jwt_issuer is set in server.ini. Verifiers such as Vault "
    "fetch the public keys from that URL, or from /v1/jwks of a server.\n\n"
    "  weft ca jwks --dir site\n  weft ca jwks --new-key --dir site\n  weft ca jwks --use-new-key",
    jwks_flags,
    COUNT(jwks_flags),
    0,
    0,
    jwks_run};

const struct cli_module workload_cli = {
    .commands = &ca_jwks_command,
    .command_count = 1,
    .follows = "ca online",
    .group = "ca",
    .credentials_folder = JWTS_FOLDER,
};
