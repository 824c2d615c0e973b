/* `weft backup`: of this machine's server or, by the API, of another; to a file or a pipe. */
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/cli/remote.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/offline/backup_parts.h"
#include "cmd/server/offline/command_audit.h"
#include "cmd/server/offline/copy_check.h"
#include "cmd/server/offline/init_parts.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/storage/storage.h"
#include "mesh/base/bounded.h"
#include "mesh/base/clock.h"
#include "mesh/base/text.h"
#include "mesh/os/file.h"
#include "pki/ca.h"
#include "store/records/backup_rows.h"

#define STANDARD_OUTPUT "standard output"

struct backup {
    const struct args *args;
    struct arena arena;
    const char *folder; /* NULL unless the argument is one */
    const char *prefix; /* of the names in that folder */
    const char *path;   /* for a pipe, a scratch file */
    uint64_t keep;      /* 0: all */
    int64_t revision;
    bool is_piped, is_remote, is_current, has_root_key;
    struct server_settings settings; /* unless it is remote */
    struct backup_files files;
};

static struct str made_text(int64_t revision, struct arena *a)
{
    char host[256] = "?";
    struct str text;
    struct buf b;

    (void)gethostname(host, sizeof(host) - 1);
    buf_init(&b, 1024);
    time_format(&b, clock_wall_ms(), false);
    buf_printf(&b, " on %s by weft %s, revision %lld", host, WEFT_VERSION, (long long)revision);
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

/* ---- where from, where to ---- */

/* A login does not redirect the backup of a machine that has a server itself. */
static bool is_remote(struct backup *b)
{
    return remote_is_chosen(b->args, "socket") &&
           (args_has(b->args, "context") ||
            (!args_has(b->args, "config-dir") &&
             file_is_absent(server_config_path(b->args, &b->arena))));
}

static int choose_path(struct backup *b, struct err *err)
{
    struct context context = {0};
    char host[256] = "server";

    if (b->is_piped) {
        b->path = backup_scratch_open(&b->arena, err);
        return b->path ? 0 : -1;
    }
    b->path = b->args->rest[0];
    if (!b->folder)
        return 0;
    if (!b->is_remote)
        (void)gethostname(host, sizeof(host) - 1);
    else if (remote_context(b->args, &b->arena, &context, err))
        return -1;
    b->prefix = arena_printf(&b->arena, "weft-%s-", context.name ? context.name : host).p;
    b->path = arena_printf(&b->arena, "%s/%s%.*s.backup", b->folder, b->prefix,
                           STR_ARG(backup_time_name(&b->arena)))
                  .p;
    return 0;
}

/* Prints the error, if there is one. */
static bool read_flags(struct backup *b)
{
    const struct args *a = b->args;
    const char *mistake = NULL;
    struct stat st;

    b->is_piped = strcmp(a->rest[0], "-") == 0 || strcmp(a->rest[0], "/dev/stdout") == 0;
    b->is_remote = is_remote(b);
    if (!b->is_piped && stat(a->rest[0], &st) == 0 && S_ISDIR(st.st_mode))
        b->folder = a->rest[0];
    if (b->is_piped && (isatty(STDOUT_FILENO) || output_is_json(a)))
        mistake = "with -, standard output gets the backup: redirect it, and leave out -o json";
    else if (args_has(a, "keep") &&
             (!b->folder || !str_uint(str_from(args_text(a, "keep", "")), 1, UINT32_MAX, &b->keep)))
        mistake = "--keep needs a number above 0, and a folder that exists";
    else if (!b->folder && str_ends(str_from(a->rest[0]), STR("/")))
        mistake = "there is no such folder: create it first";
    else if (b->is_remote && args_has(a, "config-dir"))
        mistake = "--config-dir is for this machine's server, and --context for another";
    else if (b->is_remote && args_has(a, "child"))
        mistake = "--child is for this machine's server";
    if (mistake)
        fprintf(stderr, "weft: %s\n", mistake);
    return !mistake;
}

/* ---- making it ---- */

static bool has_root_key(struct backup *b, struct store_image *image)
{
    return backup_find_file(&b->files, CA_PREFIX "root.key") ||
           ca_record_shares_root_key(store_image_get(image, STR(AUTHORITY_ROW), &b->arena));
}

static int save_local(struct backup *b, struct err *err)
{
    const char *ini = server_config_path(b->args, &b->arena);
    struct backup_files *f = &b->files;
    struct store_image *image;
    int rc;

    output_progress("backup, step 1 of 2: reading the certificate authority and the database");
    if (server_settings_read(ini, &b->arena, &b->settings, err) ||
        backup_add_file(f, ini, STR(INI), &b->arena, err))
        return -1;
    b->is_current = copy_make_current(&b->settings, &b->arena);
    image = backup_read_state(b->settings.state_dir, true, f, &b->arena, err);
    if (!image)
        return -1;
    b->has_root_key = has_root_key(b, image);
    b->revision = backup_revision(image, &b->arena);
    NEXT_IN(f->list, f->count) = (struct store_file){STR(MADE), made_text(b->revision, &b->arena)};
    output_progress("backup, step 2 of 2: writing %s", b->path);
    rc = store_image_backup(image, f->list, f->count, b->path, err);
    store_image_close(image);
    output_progress_clear();
    if (rc || args_has(b->args, "child"))
        return rc;
    command_audit(&b->settings, b->settings.state_dir, BACKUP_MADE,
                  str_from(b->is_piped ? STANDARD_OUTPUT : init_make_absolute(b->path, &b->arena)),
                  b->has_root_key ? STR("with root.key") : STR("without root.key"));
    command_audit_announce(&b->settings);
    return 0;
}

/* Opening the file checks all of it. */
static int check_fetched(struct backup *b, struct err *err)
{
    struct store_image *image = store_image_open(b->path, false, err);
    struct store_file *list;
    size_t count = 0;
    int rc = image ? store_image_files(image, &b->arena, &list, &count, err) : -1;

    for (size_t i = 0; rc == 0 && i < MIN(count, COUNT(b->files.list)); i++)
        b->files.list[b->files.count++] = list[i];
    b->has_root_key = rc == 0 && has_root_key(b, image);
    b->revision = rc == 0 ? backup_revision(image, &b->arena) : 0;
    store_image_close(image);
    if (rc)
        (void)unlink(b->path); /* report the first error */
    return rc;
}

/* Returns an exit code. */
static int save_remote(struct backup *b)
{
    struct call c;
    struct err err;
    int code;

    if (file_exists(b->path)) {
        (void)err_set(&err, ERR_CONFLICT, "%s exists already: name another file", b->path);
        return command_failed(&err);
    }
    call_init(&c, b->args);
    buf_init(&c.body, BACKUP_REMOTE_BYTES);
    c.timeout_ms = BACKUP_REMOTE_MS;
    code = call_ask(&c, "POST", STR("/v1/backup"), "application/octet-stream", "application/json",
                    STR_NONE);
    if (code < 0 && (file_write(b->path, buf_str(&c.body), 0600, &err) || check_fetched(b, &err)))
        code = command_failed(&err);
    b->is_current = true; /* a server that is not refuses */
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

/* The file is unlinked first, so that no keys stay behind if the reader ends early. */
static int send_to_pipe(const struct backup *b, struct err *err)
{
    int fd = open(b->path, O_RDONLY | O_CLOEXEC), rc;

    if (fd < 0)
        return err_errno(err, ERR_IO, "cannot open %s", b->path);
    backup_scratch_close(b->path);
    rc = backup_copy(fd, STDOUT_FILENO, err);
    (void)close(fd); /* it was only read */
    return rc;
}

/* Names sort by their time. The new backup stays even if the clock has been set back. */
static int delete_old(struct backup *b, struct err *err)
{
    static const char *const suffixes[] = {".backup", NULL};
    uint64_t kept = 1;
    size_t count;
    char **names;
    int rc = 0;

    if (file_list(b->folder, suffixes, &names, &count, err))
        return -1;
    for (size_t i = count; rc == 0 && i-- > 0;) {
        const char *path = server_path(&b->arena, b->folder, names[i]);

        if (str_starts(str_from(names[i]), str_from(b->prefix)) &&
            fnmatch("[0-9]???????T??????Z.backup", names[i] + strlen(b->prefix), 0) == 0 &&
            strcmp(path, b->path) != 0 && kept++ >= b->keep && unlink(path))
            rc = err_errno(err, ERR_IO, "the backup was made, but %s cannot be deleted", path);
    }
    file_list_free(names, count);
    return rc;
}

/* ---- the command ---- */

static void report(const struct backup *b)
{
    FILE *to = b->is_piped ? stderr : stdout;

    if (output_is_json(b->args)) {
        struct output_object o;
        struct json_writer *w = output_begin(&o);

        json_cstr(w, "file", b->path);
        json_int(w, "revision", b->revision);
        json_bool(w, "rootKey", b->has_root_key);
        json_bool(w, "current", b->is_current);
        output_end(&o);
        return;
    }
    if (!b->is_piped)
        printf("  saved     %s: database, certificate authority, server.ini%s\n", b->path,
               backup_find_file(&b->files, STORAGE_KEY_FILE) ? ", " STORAGE_KEY_FILE : "");
    if (!b->is_piped)
        printf("  revision  %lld\n", (long long)b->revision);
    if (!b->has_root_key)
        fprintf(to, "  without   root.key, which is not in %s/%s\n",
                b->is_remote ? "the server's state folder" : b->settings.state_dir, SERVER_CA);
    if (!b->is_current)
        fprintf(to, "  outdated  perhaps: this server does not run, or has lost contact with etcd; "
                    "use another one if you can\n");
    if (!b->is_piped)
        printf("\n  Whoever has this file can be any host of the mesh: keep it as safe as the "
               "server.\n  Bring the server back, here or on another machine:\n"
               "    weft restore %s\n",
               b->path);
}

static int run(struct backup *b)
{
    struct err err;
    int code;

    if (!read_flags(b))
        return EXIT_USAGE;
    if (choose_path(b, &err) || (!b->is_remote && save_local(b, &err))) {
        output_progress_clear();
        return command_failed(&err);
    }
    if (b->is_remote && (code = save_remote(b)) != EXIT_DONE)
        return code;
    if ((b->is_piped && send_to_pipe(b, &err)) || (b->keep && delete_old(b, &err)))
        return command_failed(&err);
    report(b);
    return EXIT_DONE;
}

int server_backup(const struct args *args)
{
    struct backup b = {.args = args};
    int code;

    /* A file of such a name would leave the keys of the mesh in a working folder. A script may
     * mean it, so only a person is stopped. */
    if (args->rest_count > 0 &&
        str_has_word(STR("list ls show status create now"), str_from(args->rest[0])) &&
        !file_exists(args->rest[0])) {
        fprintf(stderr,
                "weft: backup takes the name of a file, such as ./%s.backup; weft status shows the "
                "last backup, and the daily ones are in the folder backups of the server's state\n",
                args->rest[0]);
        if (isatty(STDIN_FILENO))
            return EXIT_USAGE;
    }
    if (args_has(args, "child"))
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL); /* else it only runs to its end */
    arena_init(&b.arena);
    (void)umask(077);
    code = run(&b);
    backup_scratch_close(b.is_piped ? b.path : NULL);
    arena_done(&b.arena);
    return code;
}
