/* weft ca: the certificate authority, and the exchange of its certificates without a failed
 * request. */
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "mesh/base/duration.h"
#include "mesh/base/limits.h"
#include "mesh/base/secret.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "pki/cacerts.h"
#include "pki/key_lock.h"

#define LABEL_COLUMNS 12u
#define POLL_MS       250
#define SILENCE_MS    3000 /* of a stage, before those that it waits for are named */
#define WAIT_DEFAULT  "10m"

/* ---- status ---- */

static void print_certificate(const char *what, const struct node *n)
{
    if (!n)
        return;
    printf("%-12s", what);
    screen_print(node_text(n, "subject"));
    printf(", until %.*s\n", STR_ARG(node_text(n, "notAfter")));
}

/* What each stage is, and what ends it. */
static void print_stage(const struct node *root)
{
    static const struct {
        const char *name, *text;
    } rows[] = {
        {"steady", "no rotation is under way"},
        {"trust", "1 of 2: hosts learn the new root; the old issuer signs"},
        {"announce", "1 of 2: Envoys get the new issuer's revocation list; the old issuer signs"},
        {"issue", "2 of 2: the new issuer signs; hosts replace their certificates"},
        {"return", "going back: the old issuer signs again; hosts replace their certificates"},
    };
    struct str stage = node_text(root, "stage");

    if (str_eq(stage, STR("trust")) && !node_is_true(root, "newRoot"))
        stage = STR("announce");
    for (size_t i = 0; i < COUNT(rows); i++) {
        if (str_eq(stage, str_from(rows[i].name)))
            printf("rotation    %s%s%.*s\n", rows[i].text, i ? ", since " : "",
                   STR_ARG(i ? node_text(root, "since") : STR("")));
    }
}

static void print_waiting(const struct node *root, FILE *to)
{
    const struct node *list = node_get(root, STR("waiting")),
                      *servers = node_get(root, STR("waitingServers"));

    if (str_eq(node_text(root, "stage"), STR("steady")))
        return;
    for (const struct node *n = servers ? servers->first : NULL; n; n = n->next) {
        struct buf name;

        buf_init(&name, LIMIT_API_BODY_BYTES);
        screen_text(&name, n->text);
        fprintf(to, "waiting for the server %.*s\n", STR_ARG(buf_str(&name)));
        buf_done(&name);
    }
    if (!list || !list->first) {
        if (servers && servers->first)
            return;
        fprintf(to, "waiting for nobody%s\n",
                node_is_true(root, "byHand") ? "; go on with: weft ca next"
                                             : "; it goes on by itself");
        return;
    }
    fprintf(to, "waiting for %.*s hosts%s\n", STR_ARG(node_text(root, "waitingCount")),
            node_is_true(root, "byHand") ? ", then for: weft ca next" : "");
    for (const struct node *n = list->first; n; n = n->next) {
        struct str until = node_text(n, "until");

        fprintf(to, "  %.*s", STR_ARG(node_text(n, "host")));
        if (until.n)
            fprintf(to, ": %s; its certificates end %.*s at the latest",
                    node_is_true(n, "connected") ? "its agent cannot tell" : "away",
                    STR_ARG(until));
        fputc('\n', to);
    }
}

static void print_keys(const struct node *root)
{
    const struct str place = node_text(root, "rootKeyPlace");

    printf("keys        %s; the root's key is ",
           node_is_true(root, "encrypted") ? "encrypted" : "not encrypted");
    if (str_eq(place, STR("shared"))) {
        printf("on every server\nrenewal     the servers renew the issuer%s",
               node_is_true(root, "renewsRoot") ? " and the root" : ", but not the root");
    } else if (node_is_true(root, "rootKey")) {
        printf("here");
    } else if (node_text(root, "rootKeyServer").n) {
        printf("on the server ");
        screen_print(node_text(root, "rootKeyServer"));
    } else {
        printf("%s", str_eq(place, STR("offline")) ? "offline" : "elsewhere");
    }
    putchar('\n');
}

static void print_sentences(const char *label, const struct node *list)
{
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        printf("%s: ", label);
        screen_print(n->text);
        putchar('\n');
    }
}

static void print_status(const struct node *root)
{
    print_certificate("issuer", node_get(root, STR("issuer")));
    print_certificate("root", node_get(root, STR("root")));
    print_certificate("next issuer", node_get(root, STR("nextIssuer")));
    if (node_is_true(root, "newRoot"))
        print_certificate("next root", node_get(root, STR("nextRoot")));
    print_keys(root);
    print_stage(root);
    print_waiting(root, stdout);
    print_sentences("problem", node_get(root, STR("problems")));
    print_sentences("note", node_get(root, STR("notes")));
}

static int report(const struct args *a, const struct call *c)
{
    const struct node *problems = node_get(c->root, STR("problems"));
    struct screen_page page;

    if (!output_response(a, &c->body)) {
        screen_page_begin(&page, false);
        print_status(c->root);
        screen_page_end(&page, LABEL_COLUMNS);
    }
    return problems && problems->first ? EXIT_FINDINGS : EXIT_DONE;
}

static int status_run(const struct args *a)
{
    struct call c;
    int code;

    if (args_has(a, "json") && !output_is_json(a) && args_refuse(a, "output", "with --json"))
        return EXIT_USAGE;
    call_init(&c, a);
    code = call_ask_json(&c, "GET", STR("/v1/authority"));
    if (code < 0 && args_has(a, "json")) {
        printf("%.*s\n", STR_ARG(buf_str(&c.body)));
        code = EXIT_DONE;
    } else if (code < 0) {
        code = report(a, &c);
    }
    return call_done(&c, code);
}

/* ---- changes ---- */

struct stage_watch {
    char stage[16];
    int64_t since_ms;
    bool has_named;
};

/* Say once whom a slow stage waits for. The line of progress appears only on a terminal. */
static void name_awaited(struct stage_watch *w, const struct node *state)
{
    if (!str_eq(node_text(state, "stage"), str_from(w->stage))) {
        *w = (struct stage_watch){.since_ms = screen_now_ms()};
        str_fit(w->stage, sizeof(w->stage), node_text(state, "stage"));
    }
    if (w->has_named || screen_now_ms() - w->since_ms < SILENCE_MS)
        return;
    w->has_named = true;
    output_progress_clear();
    fprintf(stderr, "weft: the rotation is in stage %s, ", w->stage);
    print_waiting(state, stderr);
}

/* Poll until the rotation has ended; `c` then holds the last response. Returns -1, or an exit code.
 * A server that restarts meanwhile is waited for. */
static int wait_for_rotation(struct call *c, int64_t timeout_ms)
{
    const struct args *a = c->args;
    int64_t start_ms = screen_now_ms();
    struct stage_watch watch = {0};
    struct err err;
    int rc = 0;

    while (rc || (c->status == 200 && !str_eq(node_text(c->root, "stage"), STR("steady")))) {
        int64_t waited_ms = screen_now_ms() - start_ms;

        if (waited_ms >= timeout_ms) {
            output_progress_clear();
            fprintf(stderr, "weft: the rotation goes on; weft ca status shows whom it waits for\n");
            return rc ? command_failed(&err) : EXIT_TIMEOUT;
        }
        if (rc == 0) {
            name_awaited(&watch, c->root);
            output_progress("rotating: stage %.*s, waiting for %.*s host(s) (%lld s)",
                            STR_ARG(node_text(c->root, "stage")),
                            STR_ARG(node_text(c->root, "waitingCount")),
                            (long long)waited_ms / 1000);
        }
        (void)usleep(POLL_MS * 1000);
        (void)call_done(c, 0);
        call_init(c, a);
        rc = call_send_json(c, "GET", STR("/v1/authority"), &err);
    }
    output_progress_clear();
    return c->status == 200 ? -1 : call_refused(c);
}

/* Say which tokens end, and who else must learn a root that hosts have begun to learn. */
static void announce_root(const struct node *state)
{
    const struct node *warnings = node_get(state, STR("warnings"));

    for (const struct node *n = warnings ? warnings->first : NULL; n; n = n->next) {
        struct buf text;

        buf_init(&text, LIMIT_API_BODY_BYTES);
        screen_text(&text, n->text);
        fprintf(stderr, "warning: %.*s\n", STR_ARG(buf_str(&text)));
        buf_done(&text);
    }
    if (!str_eq(node_text(state, "stage"), STR("trust")) ||
        str_eq(node_text(state, "newRootKey"), STR("false")))
        return;
    fprintf(stderr,
            "weft: weft address changes when the rotation has ended. Put the new one into images "
            "and pipelines before the next such rotation, which ends the old one. Other meshes "
            "that trust this one need the roots of weft export istio --roots %s\n",
            node_is_true(state, "byHand") ? "before weft ca next" : "now");
}

/* `wait_ms` is 0 to return at once. */
static int change(const struct args *a, const char *path, struct str body, int64_t wait_ms)
{
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask(&c, "POST", str_from(path), "application/json", "application/json", body);
    if (code < 0)
        announce_root(c.root);
    if (code < 0 && wait_ms)
        code = wait_for_rotation(&c, wait_ms);
    if (code < 0)
        (void)report(a, &c); /* problems in it do not fail the change */
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static bool read_wait(const struct args *a, int64_t *wait_ms)
{
    int64_t ns;

    *wait_ms = 0;
    if (!args_has(a, "wait"))
        return !args_refuse(a, "timeout", "without --wait");
    if (!duration_parse(str_from(args_text(a, "timeout", WAIT_DEFAULT)), &ns) || ns < 1000000) {
        fprintf(stderr, "weft: --timeout is a duration such as 30s\n");
        return false;
    }
    *wait_ms = ns / 1000000;
    return !args_has(a, "by-hand") || !args_refuse(a, "wait", "with --by-hand");
}

static void add_text(struct json_writer *w, const char *name, const struct buf *text)
{
    if (text->n)
        json_str(w, name, buf_str(text));
}

/* Add the contents of a key's file, or of a passphrase's. `path` may be NULL. */
static int add_secret(struct json_writer *w, const char *name, const char *path, struct err *err)
{
    struct secret text;
    int rc;

    if (!path)
        return 0;
    secret_init(&text, KEY_LOCK_PEM_MAX);
    rc = strcmp(name, "passphrase") == 0 ? cacerts_passphrase(path, &text, err)
                                         : file_read_input(path, &text.buf, err);
    if (rc == 0 && text.buf.n == 0)
        rc = err_set(err, ERR_INVALID, "%s is empty", path);
    add_text(w, name, &text.buf);
    secret_done(&text);
    return rc;
}

static int add_files(const struct args *a, struct json_writer *w, struct err *err)
{
    static const char *const members[CACERTS_FILES] = {"certificate", "key", "chain", "roots"};
    const char *dir = args_text(a, "from", NULL), *path = args_text(a, "passphrase-file", NULL);
    struct cacerts files = {0};

    if (path && !dir && !args_has(a, "root-key"))
        return err_set(err, ERR_INVALID, "--passphrase-file belongs to --from or --root-key");
    if (add_secret(w, "rootKey", args_text(a, "root-key", NULL), err))
        return err_wrap(err, "--root-key");
    if (dir) {
        if (cacerts_read(dir, &files, err))
            return err_wrap(err, "--from");
        for (size_t i = 0; i < CACERTS_FILES; i++)
            add_text(w, members[i], &files.texts[i].buf);
        cacerts_done(&files);
    }
    return add_secret(w, "passphrase", path, err);
}

static int rotate_run(const struct args *a)
{
    struct json_writer w;
    struct secret body;
    struct err err;
    int64_t wait_ms;
    int code, rc = 0;

    if (!read_wait(a, &wait_ms))
        return EXIT_USAGE;
    secret_init(&body, LIMIT_API_BODY_BYTES);
    w = json_writer(&body.buf);
    json_object(&w, NULL);
    json_bool(&w, "root", args_has(a, "root"));
    json_flag(&w, "keepKey", args_has(a, "keep-key"));
    json_bool(&w, "byHand", args_has(a, "by-hand"));
    json_bool(&w, "withoutRootKey", args_has(a, "without-root-key"));
    if (args_has(a, "root") && args_has(a, "from"))
        rc = err_set(&err, ERR_INVALID, "--root makes a root, --from brings one: give one of them");
    else
        rc = add_files(a, &w, &err);
    json_end(&w);
    code =
        rc ? command_failed(&err) : change(a, "/v1/authority/rotate", secret_str(&body), wait_ms);
    secret_done(&body);
    return code;
}

static int next_run(const struct args *a)
{
    struct json_writer w;
    struct buf body;
    int code;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    w = json_writer(&body);
    json_object(&w, NULL);
    json_flag(&w, "force", args_has(a, "force"));
    json_end(&w);
    code = change(a, "/v1/authority/next", buf_str(&body), 0);
    buf_done(&body);
    return code;
}

static int back_run(const struct args *a)
{
    return change(a, "/v1/authority/back", STR_NONE, 0);
}

static int csr_run(const struct args *a)
{
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask_json(&c, "POST", STR("/v1/authority/request"));
    if (code < 0 && !output_response(a, &c.body))
        printf("%.*s", STR_ARG(node_text(c.root, "request")));
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

/* ---- the root's key ---- */

static int online_run(const struct args *a)
{
    struct secret body;
    struct json_writer w = json_writer(&body.buf);
    struct err err;
    int code;

    secret_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    if (add_secret(&w, "key", a->rest_count ? a->rest[0] : NULL, &err) ||
        add_secret(&w, "passphrase", args_text(a, "passphrase-file", NULL), &err)) {
        code = command_failed(&err);
    } else {
        json_end(&w);
        code = change(a, "/v1/authority/online", secret_str(&body), 0);
    }
    secret_done(&body);
    return code;
}

/* There the server would delete the file, or put it into its backups. */
static bool is_in_folder(const char *path, struct str folder, struct arena *a)
{
    char parent[PATH_MAX], own[PATH_MAX], state[PATH_MAX];

    str_fit(parent, sizeof(parent), str_from(path));
    return realpath(dirname(parent), own) && realpath(arena_str(a, folder).p, state) &&
           str_starts(arena_printf(a, "%s/", own), arena_printf(a, "%s/", state));
}

/* A file that exists is kept. The server then checks that it has the key. */
static int save_key(const char *path, struct call *exported, struct err *err)
{
    if (is_in_folder(path, node_text(exported->root, "stateDir"), &exported->arena))
        return err_set(err, ERR_INVALID, "%s is in the server's state folder: name another place",
                       path);
    return file_is_absent(path) ? file_write(path, node_text(exported->root, "key"), 0600, err) : 0;
}

/* The key that is sent is read back from the file, so it is removed only if that can be read. */
static int remove_key(const struct args *a, const char *path)
{
    struct secret body;
    struct json_writer w = json_writer(&body.buf);
    struct err err;
    int code;

    secret_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    if (add_secret(&w, "key", path, &err)) {
        code = command_failed(&err);
    } else {
        json_end(&w);
        code = change(a, "/v1/authority/offline", secret_str(&body), 0);
    }
    secret_done(&body);
    return code;
}

static int offline_run(const struct args *a)
{
    const char *path = a->rest[0];
    struct stat st;
    struct call c;
    struct err err;
    int code;

    if (strcmp(path, "-") == 0 || (lstat(path, &st) == 0 && !S_ISREG(st.st_mode))) {
        fprintf(stderr, "weft: %s: name a regular file, so that the key cannot get lost\n", path);
        return EXIT_USAGE;
    }
    call_init(&c, a);
    code = call_ask_json(&c, "POST", STR("/v1/authority/export"));
    if (code < 0)
        code = save_key(path, &c, &err) ? command_failed(&err) : remove_key(a, path);
    if (code == EXIT_DONE && !output_is_json(a))
        output_text("\nThe root's key is in %s. Move that file to a safe place.\n"
                    "Each server now makes a new daily backup, and deletes its older ones, which "
                    "have the key. A server that is down does so when it returns. Other backups, "
                    "and folders replaced-TIME in the state folders, still have it.\n",
                    path);
    if (code == EXIT_DONE && key_is_locked(node_text(c.root, "key")))
        fprintf(stderr, "warning: the file needs the authority's present passphrase, even after "
                        "that is changed: keep a copy of it\n");
    return call_done(&c, code);
}

/* ---- the table ---- */

static const struct flag status_flags[] = {
    {"json", 0, FLAG_SWITCH, NULL, "As -o json, but problems do not change the exit code."},
    JSON_FLAG,
    CALL_SOCKET_FLAG};
static const struct flag rotate_flags[] = {
    {"root", 0, FLAG_SWITCH, NULL, "Make a new root, too."},
    {"keep-key", 0, FLAG_SWITCH, NULL,
     "With --root: renew its certificate but keep its key, so that tokens and addresses stay "
     "valid."},
    {"root-key", 0, FLAG_TEXT, "FILE",
     "The key of the present root, if it is offline. It is not stored."},
    {"from", 0, FLAG_TEXT, "DIR",
     "Use the authority in DIR: ca-cert.pem, ca-key.pem, root-cert.pem and cert-chain.pem, as in "
     "Istio's cacerts. Without ca-key.pem it is the "
     "certificate for the request of weft ca csr."},
    {"passphrase-file", 0, FLAG_TEXT, "FILE",
     "Passphrase of ca-key.pem, or else of --root-key: the first line of FILE, or of standard "
     "input (-)."},
    {"by-hand", 0, FLAG_SWITCH, NULL, "Begin each stage with weft ca next, not by itself."},
    {"without-root-key", 0, FLAG_SWITCH, NULL,
     "The key of the present root is elsewhere, or others may have it: it is forgotten at the end, "
     "and hosts that are away then have to join again."},
    {"wait", 0, FLAG_SWITCH, NULL, "Return when the rotation has ended, and show its progress."},
    {"timeout", 0, FLAG_TEXT, "DURATION", "Give up waiting after this time (default 10m)."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};
static const struct flag next_flags[] = {
    {"force", 0, FLAG_SWITCH, NULL,
     "Do not wait for hosts that have not followed: their requests fail."},
    JSON_FLAG,
    CALL_SOCKET_FLAG};
static const struct flag online_flags[] = {{"passphrase-file", 0, FLAG_TEXT, "FILE",
                                            "Passphrase of the key, if it is not the servers': the "
                                            "first line of FILE, or of standard input (-)."},
                                           JSON_FLAG,
                                           CALL_SOCKET_FLAG};
static const struct flag plain_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

const struct command ca_commands[] = {
    {"ca status", "[flags]", "Show the certificate authority, and whom a rotation waits for.", NULL,
     status_flags, COUNT(status_flags), 0, 0, status_run},
    {"ca rotate", "[flags]", "Replace the issuing certificate, or the root, while traffic goes on.",
     "Hosts first learn a new root, then get certificates of the new issuer; the old root is "
     "dropped at the end. Each stage begins\n"
     "when all hosts have followed. Nothing is changed if certificates and key do not fit each "
     "other.\n\n"
     "  weft ca rotate\n  weft ca rotate --root --wait\n  weft ca rotate --from /root/cacerts",
     rotate_flags, COUNT(rotate_flags), 0, 0, rotate_run},
    {"ca next", "[flags]", "Begin the next stage of a rotation.", NULL, next_flags,
     COUNT(next_flags), 0, 0, next_run},
    {"ca back", "", "Return to the stage before.", NULL, plain_flags, COUNT(plain_flags), 0, 0,
     back_run},
    {"ca csr", "", "Print a certificate request for an issuer that another authority signs.",
     "The key stays on the server. Put the certificate as ca-cert.pem and the root as "
     "root-cert.pem into a folder:\n\n"
     "  weft ca csr > mesh.csr\n  weft ca rotate --from DIR",
     plain_flags, COUNT(plain_flags), 0, 0, csr_run},
    {"ca offline", "FILE [flags]", "Move the root's key from the servers to a file.",
     "Run it on a server. The servers then no longer renew the issuer and the root; weft status "
     "says\nwhen you must. The file has the passphrase of the authority, if there is one. If it "
     "exists, it must\nhave this key. Each server replaces its daily backups by one without the "
     "key.\n\n"
     "  weft ca offline /media/safe/root.key\n  weft ca rotate --root-key /media/safe/root.key",
     plain_flags, COUNT(plain_flags), 1, 1, offline_run},
    {"ca online", "[FILE] [flags]",
     "Give the root's key to all servers, so that they renew the authority.",
     "Without FILE, run it on the server that has ca/root.key; that file is then removed. The key "
     "is\nstored like the issuer's, and is in every backup. A new mesh begins this way.\n\n"
     "  weft ca online\n  weft ca online /media/safe/root.key",
     online_flags, COUNT(online_flags), 0, 1, online_run},
};
const size_t ca_command_count = COUNT(ca_commands);
