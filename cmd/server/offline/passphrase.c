#include "cmd/server/offline/passphrase.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/state/settings.h"
#include "mesh/base/secret.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "pki/ca.h"
#include "pki/cacerts.h"
#include "store/store.h"

int passphrase_find(const struct args *a, const struct server_settings *s, struct secret *out,
                    struct err *err)
{
    const char *path = a ? args_text(a, "ca-passphrase-file", NULL) : NULL,
               *folder = getenv("CREDENTIALS_DIRECTORY");
    char credential[4096];

    if (!path && s)
        path = s->ca_passphrase_file;
    if (!path && folder &&
        snprintf(credential, sizeof(credential), "%s/" PASSPHRASE_CREDENTIAL, folder) <
            (int)sizeof(credential) &&
        file_exists(credential))
        path = credential;
    if (!path)
        return 0;
    return cacerts_passphrase(path, out, err)
               ? err_wrap(err, "the passphrase of the certificate authority")
               : 0;
}

static void warn_of_old_copies(const struct ca *ca)
{
    struct ca_view v;

    ca_view(ca, &v);
    fprintf(stderr, "warning: keep the old passphrase, which existing backups need%s\n",
            v.shares_root_key ? ""
                              : ". So does a copy of the root's key that you keep elsewhere: give "
                                "it to weft ca rotate with --passphrase-file");
}

/* As the folder's owner, while no server has it. */
static int protect(const char *state, struct str from, struct str to, size_t *changed,
                   struct arena *a, struct err *err)
{
    struct ca_protected done = {0};
    struct owner owner;
    struct stat st;
    struct ca *ca = NULL;
    struct store *store;
    int rc;

    if (stat(state, &st))
        return err_errno(err, ERR_MISSING, "%s", state);
    owner = (struct owner){geteuid() == 0 && st.st_uid != 0, st.st_uid, st.st_gid};
    if (owner_become(&owner, err))
        return -1;
    store = store_open(server_path(a, state, SERVER_DATABASE), err);
    if (!store)
        return -1;
    rc = authority_row_protect(store, state, from, to, &done, err);
    *changed = done.changed;
    if (rc == 0) { /* keys stay as they are if nobody gave their passphrase */
        ca = authority_row_open(store, state, to, err);
        rc = ca ? 0 : -1;
    }
    if (ca && from.n > 0)
        warn_of_old_copies(ca);
    ca_close(ca);
    store_close(store);
    return rc;
}

static void print_json(size_t changed, bool is_encrypted)
{
    struct output_object o;
    struct json_writer *w = output_begin(&o);

    json_uint(w, "changedKeys", changed);
    json_bool(w, "encrypted", is_encrypted);
    output_end(&o);
}

/* The server's own file is left alone: it may be all that opens the keys of older backups. */
static void print_changed(const struct server_settings *s, const char *path, size_t changed)
{
    output_text("%zu keys in %s have the new passphrase\n", changed, s->state_dir);
    if (!s->ca_passphrase_file) {
        output_text("The server needs it at its start: ca_passphrase_file in server.ini, or the "
                    "credential " PASSPHRASE_CREDENTIAL " of its unit\n");
    } else if (strcmp(path, s->ca_passphrase_file) != 0) {
        output_text("The server does not start until its file has it too:\n"
                    "  install -m 400 -o %u %s %s\n",
                    (unsigned)owner_of_folder(s->state_dir).uid,
                    strcmp(path, "-") == 0 ? "/dev/stdin" : path, s->ca_passphrase_file);
    }
}

static int passphrase_run(const struct args *args)
{
    const char *path = args_text(args, "new-file", NULL);
    struct server_settings settings = {0};
    struct secret from, to;
    struct arena a;
    struct err err;
    size_t changed = 0;
    int rc;

    arena_init(&a);
    secret_init(&from, CA_PASSPHRASE_MAX);
    secret_init(&to, CA_PASSPHRASE_MAX);
    (void)umask(077);
    rc = server_settings_read(server_config_path(args, &a), &a, &settings, &err) ||
         passphrase_find(args, &settings, &from, &err) ||
         (path && cacerts_passphrase(path, &to, &err)) ||
         protect(settings.state_dir, secret_str(&from), secret_str(&to), &changed, &a, &err);
    if (rc == 0 && output_is_json(args))
        print_json(changed, path != NULL);
    else if (rc == 0 && path)
        print_changed(&settings, path, changed);
    else if (rc == 0)
        output_text("%zu keys in %s are stored without a passphrase now\nTake it out of server.ini "
                    "and of the unit, or the next start encrypts them "
                    "again\n",
                    changed, settings.state_dir);
    secret_done(&from);
    secret_done(&to);
    arena_done(&a);
    return rc ? command_failed(&err) : EXIT_DONE;
}

static const struct flag passphrase_flags[] = {
    {"new-file", 0, FLAG_TEXT, "FILE",
     "The new passphrase: the first line of FILE, or of standard input (-). Without it keys are "
     "stored plain."},
    PASSPHRASE_FLAG,
    JSON_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
};

const struct command passphrase_command = {
    "ca passphrase",
    "[flags]",
    "Change the passphrase of the authority's keys. The server must be stopped.",
    "The present one is read from ca_passphrase_file of server.ini: keep that file until the keys "
    "have the new one. To store the keys unencrypted, also remove that setting, or the next start "
    "encrypts them again.\n\n"
    "  systemctl stop weft-server\n  weft ca passphrase --new-file /etc/weft/ca-passphrase.new\n"
    "  mv /etc/weft/ca-passphrase.new /etc/weft/ca-passphrase",
    passphrase_flags,
    COUNT(passphrase_flags),
    0,
    0,
    passphrase_run};
