/* The commands that change documents, or show what a change would do. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/change/credential_files.h"
#include "cmd/ctl/change/credential_users.h"
#include "cmd/ctl/change_print.h"
#include "cmd/ctl/files.h"
#include "cmd/ctl/get.h"
#include "cmd/operation/change_order.h"
#include "cmd/operation/change_wait.h"
#include "mesh/document/decode.h"
#include "mesh/os/file.h"
#include "mesh/os/spawn.h"

/* ---- files ---- */

/* Returns -1, or an exit code. */
static int order_files(struct order *o, const char *path)
{
    const struct args *a = o->call.args;
    struct err err;
    int code;

    buf_adds(&o->path, path);
    if (args_has(a, "namespace"))
        get_add_query(&o->path, "namespace", str_from(args_text(a, "namespace", "")));
    if (*args_text(a, "skip-kinds", ""))
        get_add_query(&o->path, "skipKinds", str_from(args_text(a, "skip-kinds", "")));
    if (args_has(a, "partial"))
        get_add_query(&o->path, "partial", STR("true"));
    code = order_read_flags(o);
    if (code < 0 && files_body(a, &o->body, &err))
        return command_failed(&err);
    return code;
}

static int send_files(const struct args *a, const char *path)
{
    struct order o;
    int code;

    order_init(&o, &a->user, "POST");
    code = order_files(&o, path);
    return order_done(&o, code < 0 ? order_submit(&o) : code);
}

static int apply_run(const struct args *a)
{
    if (!args_has(a, "file"))
        return command_usage_error(
            "what shall be applied? weft apply -f FILE (a file, a folder, or - for "
            "standard input)");
    return send_files(a, "/v1/apply");
}

static int credential_run(const struct args *a)
{
    struct order o;
    struct err err;
    int code;

    if (!args_has(a, "cert") && (args_has(a, "key") || !args_has(a, "ca")))
        return command_usage_error("give --cert FILE --key FILE, or --ca FILE, or both");
    order_init(&o, &a->user, "POST");
    o.type = "application/json";
    buf_adds(&o.path, "/v1/apply");
    code = order_read_flags(&o);
    if (code < 0 && credential_files_read(a, &o.body, &err))
        code = command_failed(&err);
    return order_done(&o, code < 0 ? order_submit(&o) : code);
}

/* Read the document at the order's path, and make the order depend on it. Returns -1, or an exit
 * code. `*stored` stays NULL if there is none. */
static int read_stored(struct order *o, const struct node **stored)
{
    struct err err;

    if (call_send(&o->call, "GET", buf_str(&o->path), o->type, o->type, STR_NONE, &err))
        return command_failed(&err);
    if (o->call.status == 404)
        return -1;
    if (o->call.status != 200 || !o->call.root)
        return call_refused(&o->call);
    *stored = o->call.root;
    o->call.if_match = arena_printf(&o->call.arena, "\"%.*s\"",
                                    STR_ARG(node_text(*stored, "metadata.resourceVersion")));
    return -1;
}

static int password_run(const struct args *a)
{
    const struct node *stored = NULL;
    struct order o;
    struct err err;
    int code;

    if (args_has(a, "user") == args_has(a, "htpasswd") ||
        (args_has(a, "remove") && !args_has(a, "user")))
        return command_usage_error(
            "give --user NAME, with or without --remove, or --htpasswd FILE");
    order_init(&o, &a->user, "PUT");
    o.type = "application/json";
    get_document_path(a, kind_get(KIND_CREDENTIAL), str_from(a->rest[0]), &o.path);
    code = read_stored(&o, &stored);
    if (code < 0)
        code = order_read_flags(&o);
    if (code < 0 && credential_users_change(a, stored, &o.call.arena, &o.body, &err))
        code = command_failed(&err);
    return order_done(&o, code < 0 ? order_submit(&o) : code);
}

/* ---- delete ---- */

static int delete_files(const struct args *a)
{
    bool has_name = args_has(a, "selector") || args_has(a, "all-namespaces");

    for (size_t i = 0; i < a->rest_count; i++)
        has_name = has_name || !file_exists(a->rest[i]);
    if (has_name)
        return command_usage_error("give either one KIND/NAME or -f FILE; nothing was deleted");
    return send_files(a, "/v1/apply?delete=true");
}

static int delete_run(const struct args *a)
{
    bool has_slash = a->rest_count > 0 && strchr(a->rest[0], '/');
    struct order o;
    int code;

    if (args_has(a, "file"))
        return delete_files(a);
    if (args_has(a, "recursive"))
        return command_usage_error("-R needs -f FILE; nothing was deleted");
    if (args_has(a, "partial"))
        return command_usage_error("--partial needs -f FILE; nothing was deleted");
    if (args_has(a, "all-namespaces") && args_has(a, "namespace"))
        return command_usage_error(
            "--namespace and --all-namespaces exclude each other; nothing was deleted");
    if (a->rest_count == 0)
        return command_usage_error(
            "what shall be deleted? weft delete KIND/NAME, or weft delete -f FILE");
    if (a->rest_count > (has_slash ? 1u : 2u))
        return command_usage_error("give either one KIND/NAME or -f FILE; nothing was deleted");
    if (!args_has(a, "selector") &&
        (args_has(a, "all-namespaces") || str_ends(str_from(a->rest[0]), STR("/")) ||
         (!has_slash && a->rest_count == 1)))
        return command_usage_error(
            "which one? weft delete KIND/NAME, or KIND -l SELECTOR; nothing was deleted");
    args_warn(a, "skip-kinds", "without -f");
    order_init(&o, &a->user, "DELETE");
    code = get_path(a, &o.path) ? EXIT_USAGE : order_read_flags(&o);
    return order_done(&o, code < 0 ? order_submit(&o) : code);
}

/* ---- rollback, revert and diff ---- */

static bool are_revisions(const struct args *a)
{
    int64_t ignored;

    for (size_t i = 0; i < a->rest_count; i++) {
        if (!str_int(str_from(a->rest[i]), 0, INT64_MAX, &ignored))
            return false;
    }
    return a->rest_count > 0;
}

/* The arguments after the revision. Returns -1, or an exit code. */
static int order_restored(struct order *o)
{
    const struct args *a = o->call.args;
    struct args target = {.rest = {a->rest[1], a->rest[2]}, .rest_count = a->rest_count - 1};
    struct str name;
    const struct kind *k = get_target(&target, &name);

    if (!k)
        return EXIT_USAGE;
    if (name.n == 0)
        return command_usage_error("which one? after the revision, give KIND/NAME");
    get_add_query(&o->path, "kind", str_from(k->singular));
    get_add_query(&o->path, "name", name);
    if (k->is_namespaced)
        get_add_query(&o->path, "namespace", str_from(args_text(a, "namespace", "default")));
    else
        args_warn(a, "namespace", "on a kind without namespaces");
    return -1;
}

static int take_back(const struct args *a, const char *verb)
{
    int64_t revision;
    struct order o;
    int code = -1;

    if (!str_int(str_from(a->rest[0]), 0, INT64_MAX, &revision))
        return command_usage_error("a revision is a number; weft history lists them");
    order_init(&o, &a->user, "POST");
    buf_printf(&o.path, "/v1/revisions/%s/%s", a->rest[0], verb);
    /* A server that does not check what this opens refuses the parameter. */
    get_add_query(&o.path, "openAccess", args_has(a, "open-access") ? STR("true") : STR("false"));
    if (a->rest_count > 1)
        code = order_restored(&o);
    else if (args_has(a, "namespace"))
        get_add_query(&o.path, "namespace", str_from(args_text(a, "namespace", "")));
    if (code < 0)
        code = order_read_flags(&o);
    return order_done(&o, code < 0 ? order_submit(&o) : code);
}

static int rollback_run(const struct args *a)
{
    return take_back(a, "rollback");
}

static int revert_run(const struct args *a)
{
    return take_back(a, "revert");
}

/* Returns -1, or an exit code. */
static int order_revisions(struct order *o)
{
    const struct args *a = o->call.args;
    struct str to = str_from(a->rest[1]);
    int code;

    if (!are_revisions(a) || a->rest_count > 2)
        return command_usage_error(
            "what shall be compared? weft diff -f FILE, or weft diff REVISION [REVISION]");
    if (args_has(a, "owner") || args_has(a, "recursive") || args_has(a, "skip-kinds") ||
        args_has(a, "namespace") || args_has(a, "partial"))
        return command_usage_error(
            "--namespace, --owner, --partial, --skip-kinds and -R need -f FILE");
    code = order_read_flags(o);
    if (code < 0 && to.n == 0) {
        code = get_pages(&o->call, STR("/v1/revisions"), 1);
        to = node_text(o->call.root, "revision");
    }
    buf_printf(&o->path, "/v1/revisions/%.*s?from=%s", STR_ARG(to), a->rest[0]);
    return code;
}

static int diff_run(const struct args *a)
{
    bool has_files = args_has(a, "file");
    struct order o;
    int code;

    order_init(&o, &a->user, has_files ? "POST" : "GET");
    code = has_files ? order_files(&o, "/v1/apply?dryRun&diff") : order_revisions(&o);
    if (code < 0)
        code = order_ask(&o);
    if (code >= 0)
        return order_done(&o, code);
    if (output_is_json(a)) {
        screen_print_json(buf_str(&o.call.body));
    } else {
        call_print_findings(node_get(o.call.root, STR("warnings")));
        (void)change_print_diffs(o.call.root);
    }
    return order_done(&o, change_count(o.call.root) ? EXIT_FINDINGS : EXIT_DONE);
}

/* ---- edit ---- */

/* The variables may hold a command with arguments, so a shell runs it. */
static int run_editor(const char *file, struct err *err)
{
    const char *const argv[] = {"sh",   "-c", "eval \"${VISUAL:-${EDITOR:-vi}}\" '\"$1\"'",
                                "weft", file, NULL};
    struct spawn s = spawn_command(argv);
    int status;

    if (spawn_run(&s, SPAWN_NO_TIMEOUT, NULL, NULL, &status, err))
        return -1;
    return WIFEXITED(status) && WEXITSTATUS(status) == 0
               ? 0
               : err_set(err, ERR_INVALID, "the editor has failed; nothing was changed");
}

/* Returns -1, or an exit code. Text that cannot be decoded is left to the server to report. */
static int check_edited(struct order *o, const struct node *stored)
{
    struct object_list list = {0};
    const struct object_meta *m;
    struct findings f;

    findings_init(&f, &o->call.arena);
    if (documents_parse(buf_str(&o->body), STR("(edited)"), SYNTAX_AUTO, &o->call.arena, &list, &f))
        return -1;
    if (list.count == 0) {
        fprintf(stderr, "weft: the file has no document, so nothing was changed; weft delete "
                        "deletes one\n");
        return EXIT_REFUSED;
    }
    m = &list.items[0]->meta;
    if (list.count == 1 && str_eq(str_from(m->kind->name), get_kind_name(stored)) &&
        str_eq(m->ns, node_text(stored, "metadata.namespace")) &&
        str_eq(m->name, node_text(stored, "metadata.name")))
        return -1;
    fprintf(stderr, "weft: an edit cannot change the kind, namespace or name, or add a document; "
                    "use weft apply -f\n");
    return EXIT_REFUSED;
}

/* The server refuses the copy if the document is changed or deleted meanwhile. The file is kept if
 * the edit would otherwise be lost. */
static int edit_file(struct order *o, const struct node *stored, const char *file)
{
    struct err err;
    int code = EXIT_DONE;

    if (file_write(file, buf_str(&o->call.body), 0600, &err) || run_editor(file, &err) ||
        file_read_input(file, &o->body, &err)) {
        code = command_failed(&err);
    } else if (str_eq(buf_str(&o->body), buf_str(&o->call.body))) {
        fprintf(stderr, "the document was not edited; nothing was changed\n");
    } else {
        o->call.if_match = arena_printf(&o->call.arena, "\"%.*s\"",
                                        STR_ARG(node_text(stored, "metadata.resourceVersion")));
        o->call.status = 0;
        code = check_edited(o, stored);
        if (code < 0)
            code = order_submit(o);
        if ((o->call.status != 200 || code == EXIT_UNREACHABLE) &&
            str_trim(buf_str(&o->body)).n > 0) {
            fprintf(stderr, "weft: your version is kept in %s\n", file);
            return code;
        }
    }
    (void)unlink(file);
    return code;
}

static int edit_document(struct order *o, const struct node *stored)
{
    const char *folder = getenv("TMPDIR");
    char file[4096];
    struct err err;
    int fd;

    (void)snprintf(file, sizeof(file), "%s/weft-edit-XXXXXX.yaml",
                   folder && *folder ? folder : "/tmp");
    fd = mkstemps(file, sizeof(".yaml") - 1);
    if (fd < 0) {
        (void)err_errno(&err, ERR_INVALID, "cannot create %s", file);
        return command_failed(&err);
    }
    (void)close(fd);
    return edit_file(o, stored, file);
}

static int edit_run(const struct args *a)
{
    struct str name, path;
    const struct kind *k = get_target(a, &name);
    const struct node *stored;
    struct order o;
    int code;

    if (!k)
        return EXIT_USAGE;
    if (name.n == 0 || (a->rest_count > 1 && strchr(a->rest[0], '/')))
        return command_usage_error("which one? weft edit KIND/NAME");
    order_init(&o, &a->user, "PUT");
    o.type = "application/yaml";
    get_document_path(a, k, name, &o.path);
    path = arena_str(&o.call.arena, buf_str(&o.path));
    code = order_read_flags(&o);
    if (code < 0)
        code = call_ask(&o.call, "GET", path, "application/json", o.type, STR_NONE);
    if (code == EXIT_NOT_FOUND && k->id == KIND_SERVICE)
        fprintf(stderr,
                "weft: a service that hosts register has no document: change it on its host, in "
                "services.d or with weft service add; weft describe service %.*s shows it\n",
                STR_ARG(name));
    stored = o.call.root; /* read first, so that its revision is not newer than the copy */
    buf_clear(&o.call.body);
    if (code < 0)
        code = call_ask(&o.call, "GET", path, o.type, o.type, STR_NONE);
    return order_done(&o, code < 0 ? edit_document(&o, stored) : code);
}

/* ---- the table ---- */

/* clang-format off */
#define OWNER_FLAGS                                                                                \
    {"owner", 0, FLAG_TEXT, "OWNER", "Mark the documents as this owner's, such as a repository."}, \
    {"prune", 0, FLAG_SWITCH, NULL, "Delete the owner's documents that are not in the files."},    \
    {"take-over", 0, FLAG_SWITCH, NULL, "Accept documents that have another owner."}
#define PARTIAL_FLAG(verb, place) \
    {"partial", 0, FLAG_SWITCH, NULL, verb " the fields of a MeshConfig or MeshNetworks " place " the stored one."}
#define FORCE_FLAG \
    {"force", 0, FLAG_SWITCH, NULL, "Go on although a first policy resets open connections."}
/* clang-format on */

static const struct flag apply_flags[] = {FILES_FLAGS,     FILES_NAMESPACE_FLAG,      OWNER_FLAGS,
                                          FILES_SKIP_FLAG, PARTIAL_FLAG("Add", "to"), FORCE_FLAG,
                                          CHANGE_FLAGS};
static const struct flag diff_flags[] = {FILES_FLAGS,     FILES_NAMESPACE_FLAG,      OWNER_FLAGS,
                                         FILES_SKIP_FLAG, PARTIAL_FLAG("Add", "to"), JSON_FLAG,
                                         CALL_SOCKET_FLAG};
static const struct flag delete_flags[] = {GET_NAMESPACE_FLAG,
                                           GET_SELECTOR_FLAGS,
                                           FILES_FLAGS,
                                           FILES_SKIP_FLAG,
                                           PARTIAL_FLAG("Remove", "from"),
                                           CHANGE_FLAGS};
static const struct flag edit_flags[] = {GET_NAMESPACE_FLAG, FORCE_FLAG, CHANGE_FLAGS};
static const struct flag credential_flags[] = {CREDENTIAL_FILES_FLAGS, GET_NAMESPACE_FLAG,
                                               CHANGE_FLAGS};
static const struct flag password_flags[] = {CREDENTIAL_USERS_FLAGS, GET_NAMESPACE_FLAG,
                                             CHANGE_FLAGS};
static const struct flag rollback_flags[] = {
    {"namespace", 'n', FLAG_TEXT, "NAME", "Restore only the documents of this namespace."},
    {"open-access", 0, FLAG_SWITCH, NULL, "Also undo revisions that took access away."},
    FORCE_FLAG,
    CHANGE_FLAGS};
static const struct flag revert_flags[] = {
    {"namespace", 'n', FLAG_TEXT, "NAME", "Take back only the documents of this namespace."},
    {"open-access", 0, FLAG_SWITCH, NULL, "Also give access that a later revision took away."},
    FORCE_FLAG,
    CHANGE_FLAGS};

const struct command change_commands[] = {
    {"apply", "-f FILE... [flags]", "Apply documents, all or none.",
     "Istio's documents, unchanged, in YAML, JSON or INI. If there are errors, all of them are\n"
     "reported with file and line, and nothing is changed.\n\n"
     "  weft apply -f rules.yaml -m \"reviews to v2\"\n"
     "  weft apply -f rules/ -n shop --dry-run\n"
     "  weft apply -R -f mesh/ --owner git --prune --wait\n"
     "  weft apply -f strict.yaml --confirm 2m\n"
     "  cat x.yaml | weft apply -f -",
     apply_flags, COUNT(apply_flags), 0, ARGS_MAX, apply_run},
    {"diff", "-f FILE... | REVISION [REVISION]",
     "Compare files or revisions with the configuration.",
     "With -f, prints what weft apply would change. With one revision, prints what has changed\n"
     "since; with two, what changed from the first to the second. The exit code is 1 if there is\n"
     "a difference.\n\n"
     "  weft diff -f rules/\n  weft diff 41\n  weft diff 41 43",
     diff_flags, COUNT(diff_flags), 0, ARGS_MAX, diff_run},
    {"delete", "KIND/NAME | -f FILE", "Delete documents.",
     "  weft delete vs/reviews\n  weft delete -f rules.yaml\n"
     "  weft delete all -l team=shop --dry-run",
     delete_flags, COUNT(delete_flags), 0, ARGS_MAX, delete_run},
    {"edit", "KIND/NAME [flags]", "Change a document in an editor.",
     "Runs $VISUAL, $EDITOR or vi on a copy, and applies it. If the copy is refused, or somebody\n"
     "else has changed the document meanwhile, the file is kept.\n\n"
     "  weft edit vs/reviews -m \"longer timeout\"",
     edit_flags, COUNT(edit_flags), 1, 2, edit_run},
    {"credential create", "NAME [flags]", "Store a certificate and its key, or replace them.",
     "Applies a Credential, which credentialName of a Gateway or a DestinationRule names. The "
     "files are in PEM. To renew a certificate, run the command again; open connections are not "
     "affected.\n\n"
     "  weft credential create www --cert fullchain.pem --key privkey.pem\n"
     "  weft credential create partner --ca partner-ca.pem -n shop",
     credential_flags, COUNT(credential_flags), 1, 1, credential_run},
    {"credential password", "NAME [flags]", "Set or remove the password of a user of a site.",
     "Changes the users of a Credential, which provider.credentialName of an AuthorizationPolicy "
     "names, and creates it if necessary. The password is asked for, or read from standard input. "
     "Only its bcrypt hash is sent and stored.\n\n"
     "  weft credential password staff --user alice\n"
     "  weft credential password staff --user bob --remove\n"
     "  weft credential password staff --htpasswd /etc/nginx/htpasswd",
     password_flags, COUNT(password_flags), 1, 1, password_run},
    {"rollback", "REVISION [KIND/NAME] [flags]",
     "Restore all documents, or one, as they were at a revision.",
     "The result is a new revision. If it would undo several revisions, and one of them took "
     "access "
     "away, the command lists that and changes nothing. A renewed certificate and the users of a "
     "Credential stay, unless you name it or undo only that change. An operator who is limited to "
     "namespaces restores only these.\n\n"
     "  weft rollback 41 --dry-run\n  weft rollback 41 --wait\n  weft rollback 41 vs/reviews",
     rollback_flags, COUNT(rollback_flags), 1, 3, rollback_run},
    {"revert", "REVISION [KIND/NAME] [flags]", "Take back one revision, and keep the later ones.",
     "The result is a new revision. If a later revision has changed one of the documents again, "
     "the command changes nothing. It also stops if it can give access to workloads from which a "
     "later revision took access away, and lists that revision. Credentials and namespaces are "
     "treated as by weft rollback.\n\n"
     "  weft revert 42 --dry-run\n  weft revert 42 --wait\n  weft revert 42 vs/reviews",
     revert_flags, COUNT(revert_flags), 1, 3, revert_run},
};
const size_t change_command_count = COUNT(change_commands);
