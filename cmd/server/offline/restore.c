/* `weft restore` prepares and checks everything in a folder of its own, then moves what is there
 * into a folder that is kept, and the new files into place, the database last: until then no server
 * starts. Cut short at any moment it can be repeated, and what was there before is never lost.
 *
 *     restore.unfinished/new   what comes        -> the state folder
 *     restore.unfinished/old   what was there    -> replaced-TIME
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/offline/backup_parts.h"
#include "cmd/server/offline/carry_over.h"
#include "cmd/server/offline/command_audit.h"
#include "cmd/server/offline/init_parts.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/offline/other_servers.h"
#include "cmd/server/offline/ownership.h"
#include "cmd/server/offline/passphrase.h"
#include "cmd/server/state/settings.h"
#include "cmd/server/storage/storage.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/owner.h"
#include "pki/ca.h"
#include "pki/cacerts.h"
#include "store/store.h"

struct restore {
    const struct args *args;
    const char *source;  /* for messages */
    const char *scratch; /* holds standard input; else NULL */
    struct arena arena;
    struct store_image *image;
    struct backup_files files;
    bool has_authority;    /* in `files` */
    bool has_another_root; /* than the state that it replaces */
    bool has_ini;          /* on this machine */
    bool loses_copies;     /* that file lacks the backup's backup_command */
    bool needs_passphrase;
    bool used_etcd; /* the backup, or the state that it replaces */
    bool replaces_copy;
    const char *ini; /* path */
    struct server_settings settings;
    const char *state, *work, *fresh, *old, *kept;
    struct carried carried; /* from the database that is replaced */
    struct owner owner;
};

static int save_input(struct restore *r, struct err *err)
{
    int fd, rc;

    if (isatty(STDIN_FILENO))
        return err_set(err, ERR_INVALID,
                       "standard input is a terminal; redirect it, or name a file");
    r->scratch = backup_scratch_open(&r->arena, err);
    if (!r->scratch)
        return -1;
    fd = open(r->scratch, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(err, ERR_IO, "cannot create %s", r->scratch);
    rc = backup_copy(STDIN_FILENO, fd, err);
    (void)close(fd); /* the image is checked when it is opened */
    return rc;
}

/* The program that unpacks the file, or NULL. */
static const char *find_unpacker(const char *path)
{
    static const struct {
        const char *start, *program;
    } formats[] = {{"\x1f\x8b", "zcat"},
                   {"\xfd"
                    "7zXZ",
                    "xzcat"},
                   {"\x28\xb5\x2f\xfd", "zstdcat"},
                   {"BZh", "bzcat"}};
    char start[8];
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    ssize_t n = fd < 0 ? 0 : pread(fd, start, sizeof(start), 0);

    if (fd >= 0)
        (void)close(fd); /* it was only read */
    for (size_t i = 0; n > 0 && i < COUNT(formats); i++) {
        if (str_starts((struct str){start, (size_t)n}, str_from(formats[i].start)))
            return formats[i].program;
    }
    return NULL;
}

static int read_source(struct restore *r, struct err *err)
{
    const char *latest = server_path(&r->arena, r->source, SERVER_LATEST_BACKUP);
    const char *path = r->scratch ? r->scratch : file_exists(latest) ? latest : r->source;
    const char *unpacker = find_unpacker(path);
    struct store_file *list;
    struct stat st;
    size_t count;

    if (stat(path, &st) == 0 && S_ISDIR(st.st_mode)) {
        r->image = backup_read_state(path, false, &r->files, &r->arena, err);
        r->has_authority = true;
        return r->image ? 0 : -1;
    }
    if (unpacker)
        return err_set(err, ERR_INVALID, "the backup is compressed: %s FILE | weft restore -",
                       unpacker);
    r->image = store_image_open(path, false, err);
    if (!r->image || store_image_files(r->image, &r->arena, &list, &count, err))
        return -1;
    if (count > COUNT(r->files.list))
        return err_set(err, ERR_LIMIT, "%s: more than %u files", path, FILES_MAX);
    for (size_t i = 0; i < count; i++) {
        r->files.list[r->files.count++] = list[i];
        r->has_authority = r->has_authority || str_starts(list[i].name, STR(CA_PREFIX));
    }
    return 0;
}

/* Another mesh's database under these settings would give hosts names that they do not know. */
static int same_mesh(const struct restore *r, const struct server_settings *theirs, struct err *err)
{
    const struct {
        const char *key, *here, *there;
    } rows[] = {
        {"trust_domain", r->settings.trust_domain, theirs->trust_domain},
        {"domain", r->settings.domain, theirs->domain},
        {"root_namespace", r->settings.root_namespace, theirs->root_namespace},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (strcmp(rows[i].here, rows[i].there) != 0)
            return err_set(err, ERR_CONFLICT,
                           "%s has %s = %s, the backup %s: it is of another mesh; to take its "
                           "settings too, move %s away first",
                           r->ini, rows[i].key, rows[i].here, rows[i].there, r->ini);
    }
    return 0;
}

/* Settings of this machine, or those that the backup brings. */
static int read_settings(struct restore *r, struct err *err)
{
    const struct store_file *ini = backup_find_file(&r->files, INI);
    struct server_settings theirs;
    const char *wanted = args_text(r->args, "state-dir", NULL);

    r->ini = server_config_path(r->args, &r->arena);
    r->has_ini = !file_is_absent(r->ini);
    if (ini &&
        server_settings_parse(ini->data, "server.ini of the backup", &r->arena, &theirs, err))
        return -1;
    if (!r->has_ini && !ini)
        return err_set(err, ERR_MISSING,
                       "%s is missing, and %s does not bring one: put it back first", r->ini,
                       r->source);
    if (!r->has_ini) {
        r->settings = theirs;
        r->state = args_path(r->args, "state-dir", "WEFT_STATE_DIR", theirs.state_dir);
        return 0;
    }
    if (server_settings_read(r->ini, &r->arena, &r->settings, err) ||
        (ini && same_mesh(r, &theirs, err)))
        return -1;
    r->state = r->settings.state_dir;
    r->loses_copies = ini && theirs.backup_command && !r->settings.backup_command;
    if (wanted && strcmp(wanted, r->state) != 0)
        return err_set(err, ERR_CONFLICT, "%s has state_dir = %s: change it there", r->ini,
                       r->state);
    return 0;
}

static int move(const char *from, const char *to, struct err *err)
{
    return rename(from, to) ? err_errno(err, ERR_IO, "cannot move %s to %s", from, to) : 0;
}

/* Gives the folder of replaced files its name: replaced-TIME, or replaced-TIME-2, ... */
static int keep_old(struct restore *r, struct err *err)
{
    struct str name =
        arena_printf(&r->arena, "%s/replaced-%.*s", r->state, STR_ARG(backup_time_name(&r->arena)));

    r->kept = name.p;
    for (unsigned i = 2; file_exists(r->kept); i++)
        r->kept = arena_printf(&r->arena, "%s-%u", name.p, i).p;
    return move(r->old, r->kept, err);
}

/* Clean up after an interrupted restore. Its old files are kept in any case. */
static int clear_work(struct restore *r, struct err *err)
{
    if (file_exists(server_path(&r->arena, r->state, SERVER_DATABASE)) &&
        file_exists(server_path(&r->arena, r->old, SERVER_DATABASE)) && keep_old(r, err))
        return -1;
    return file_remove_tree(r->fresh, err);
}

/* The one that is replaced; a restore that was cut short may have moved it. */
static const char *database_before(struct restore *r)
{
    const char *path = server_path(&r->arena, r->state, SERVER_DATABASE);

    return file_exists(path) ? path : server_path(&r->arena, r->old, SERVER_DATABASE);
}

/* The next start reads ca_passphrase_file. On a new machine it may be put there later. */
static int check_passphrase(struct restore *r, const char *ca_dir, struct str record,
                            struct err *err)
{
    const char *path = r->settings.ca_passphrase_file;
    struct secret passphrase;
    struct err unread;
    struct ca *ca;
    int rc = 0;

    if (!path)
        return 0;
    secret_init(&passphrase, CA_PASSPHRASE_MAX);
    if (cacerts_passphrase(path, &passphrase, &unread)) {
        r->needs_passphrase = true;
    } else {
        ca = ca_look(ca_dir, record, secret_str(&passphrase), err);
        if (!ca)
            rc = err_wrap(err,
                          "the server would not start; first write the passphrase of the "
                          "backup's time to %s",
                          path);
        ca_close(ca);
    }
    secret_done(&passphrase);
    return rc;
}

/* Of several servers only one has root.key. It stays there if the backup of another is restored. */
static int keep_root_key(struct restore *r, struct err *err)
{
    const struct store_file *root = backup_find_file(&r->files, CA_PREFIX "root.crt");
    const char *key = server_path(&r->arena, r->state, CA_PREFIX "root.key");
    struct backup_files here = {.count = 0};
    struct err absent;

    if (!root || backup_find_file(&r->files, CA_PREFIX "root.key") || !file_exists(key) ||
        backup_add_file(&here, server_path(&r->arena, r->state, CA_PREFIX "root.crt"), STR_NONE,
                        &r->arena, &absent) ||
        !str_eq(here.list[0].data, root->data))
        return 0;
    return backup_add_file(&r->files, key, STR(CA_PREFIX "root.key"), &r->arena, err);
}

static int check_authority(struct restore *r, const char *ca_dir, struct err *err)
{
    struct store *s = store_open(server_path(&r->arena, r->fresh, SERVER_DATABASE), err);
    struct ca *ca = NULL;
    struct ca_view view;
    struct secret record;
    int rc;

    if (!s)
        return -1;
    secret_init(&record, CA_RECORD_MAX);
    if (authority_row_read(s, ca_dir, &record.buf, err) == 0)
        ca = ca_look(ca_dir, secret_str(&record), STR_NONE, err);
    if (ca) {
        ca_view(ca, &view);
        r->needs_passphrase = view.is_locked;
        r->has_another_root = r->carried.root.not_after_ms != 0 &&
                              memcmp(r->carried.root.pin, view.current->root.pin, HASH_BYTES) != 0;
        rc = check_passphrase(r, ca_dir, secret_str(&record), err);
    } else {
        rc = err_wrap(err, r->has_authority ? "the authority of the backup"
                                            : "the backup has no authority, and the one here");
    }
    ca_close(ca);
    secret_done(&record);
    store_close(s);
    return rc;
}

static int check_alone(struct restore *r, struct err *err)
{
    const struct store_file *key = backup_find_file(&r->files, STORAGE_KEY_FILE);

    r->replaces_copy = other_servers_share_folder(r->state);
    if (args_has(r->args, "force"))
        return 0;
    if (r->replaces_copy && other_servers_check_folder(r->state, r->fresh, err))
        return -1;
    return other_servers_check(r->image, key ? key->data : STR_NONE, r->fresh, err);
}

/* With --force this may be a drill, and the other servers are meant to go on. */
static int supersede_others(struct restore *r, struct err *err)
{
    const char *database = server_path(&r->arena, r->fresh, SERVER_DATABASE);

    if (args_has(r->args, "force"))
        return 0;
    if (other_servers_supersede(database, r->image, err))
        return -1;
    return r->replaces_copy ? other_servers_supersede_folder(database, r->state, err) : 0;
}

static int keep_later_changes(struct restore *r, struct err *err)
{
    const struct carry_over_paths paths = {.restored =
                                               server_path(&r->arena, r->fresh, SERVER_DATABASE),
                                           .before = database_before(r),
                                           .work = r->fresh,
                                           .ca_dir = server_path(&r->arena, r->state, SERVER_CA)};

    return carry_over(&paths, r->has_authority, &r->arena, &r->carried, err);
}

static int check_openings(const struct restore *r, struct err *err)
{
    const struct document_names *openings = &r->carried.revisions.openings;

    if (openings->count == 0 || args_has(r->args, "open-access"))
        return 0;
    output_progress_clear();
    for (size_t i = 0; i < openings->count; i++)
        fprintf(stderr, "  with this backup, %.*s\n", STR_ARG(openings->items[i]));
    return err_set(
        err, ERR_CONFLICT,
        "that may open access that was taken away after the backup; nothing was "
        "changed. To let those callers in, add --open-access. To undo one change, start the "
        "server and use weft rollback");
}

static int write_fresh(struct restore *r, struct err *err)
{
    const char *ca_dir = server_path(&r->arena, r->has_authority ? r->fresh : r->state, SERVER_CA);
    const struct store_file *key = backup_find_file(&r->files, STORAGE_KEY_FILE);

    if (file_mkdirs(r->fresh, 0700, err) || file_mkdirs(r->old, 0700, err) || check_alone(r, err) ||
        store_restore(r->image, server_path(&r->arena, r->fresh, SERVER_DATABASE), err) ||
        keep_later_changes(r, err) || check_openings(r, err) || supersede_others(r, err))
        return -1;
    if (keep_root_key(r, err))
        return -1;
    if (r->has_authority && file_mkdirs(server_path(&r->arena, r->fresh, SERVER_CA), 0700, err))
        return -1;
    for (size_t i = 0; i < r->files.count; i++) {
        const struct store_file *f = &r->files.list[i];
        struct str name = str_sub(f->name, strlen(CA_PREFIX), f->name.n);

        if (!str_starts(f->name, STR(CA_PREFIX)))
            continue;
        if (name.n == 0 || str_has(name, '/') || name.p[0] == '.')
            return err_set(err, ERR_INVALID, "%s holds a file with the name %.*s: it is damaged",
                           r->source, STR_ARG(f->name));
        if (file_write(arena_printf(&r->arena, "%s/%.*s", r->fresh, STR_ARG(f->name)).p, f->data,
                       str_ends(name, STR(".key")) ? 0600 : 0644, err))
            return -1;
    }
    if (key && file_write(server_path(&r->arena, r->fresh, STORAGE_KEY_FILE), key->data, 0600, err))
        return -1;
    return check_authority(r, ca_dir, err);
}

static int put_away(struct restore *r, const char *name, struct err *err)
{
    const char *from = server_path(&r->arena, r->state, name),
               *to = server_path(&r->arena, r->old, name);

    if (file_is_absent(from))
        return 0;
    /* If the name exists twice, this file came from an interrupted restore. */
    return file_exists(to) ? file_remove_tree(from, err) : move(from, to, err);
}

static int swap(struct restore *r, struct err *err)
{
    /* The database first, so that no server finds it without its log. */
    static const char *const names[] = {SERVER_DATABASE,        SERVER_DATABASE "-wal",
                                        SERVER_DATABASE "-shm", SERVER_DATABASE "-journal",
                                        STORAGE_KEY_FILE,       SERVER_CA};
    struct arena *a = &r->arena;

    for (size_t i = 0; i < COUNT(names); i++) {
        if ((r->has_authority || strcmp(names[i], SERVER_CA) != 0) && put_away(r, names[i], err))
            return -1;
    }
    (void)unlink(server_path(a, r->state, SERVER_UNFINISHED)); /* or an init would begin anew */
    if (r->has_authority &&
        move(server_path(a, r->fresh, SERVER_CA), server_path(a, r->state, SERVER_CA), err))
        return -1;
    if (backup_find_file(&r->files, STORAGE_KEY_FILE) &&
        move(server_path(a, r->fresh, STORAGE_KEY_FILE), server_path(a, r->state, STORAGE_KEY_FILE),
             err))
        return -1;
    if (move(server_path(a, r->fresh, SERVER_DATABASE), server_path(a, r->state, SERVER_DATABASE),
             err))
        return -1;
    if (rmdir(r->old) == 0) /* there was nothing */
        r->kept = NULL;
    else if (keep_old(r, err))
        return -1;
    return file_remove_tree(r->work, err);
}

/* As the state folder's owner. */
static int restore_state(struct restore *r, struct err *err)
{
    int lock = store_lock(server_path(&r->arena, r->state, SERVER_DATABASE), err), rc;

    if (lock < 0)
        return -1;
    r->work = server_path(&r->arena, r->state, SERVER_RESTORING);
    r->fresh = server_path(&r->arena, r->work, "new");
    r->old = server_path(&r->arena, r->work, "old");
    output_progress("restore, step 2 of 3: writing and checking the new files");
    r->used_etcd = backup_find_file(&r->files, STORAGE_KEY_FILE) ||
                   file_exists(server_path(&r->arena, r->state, STORAGE_KEY_FILE));
    rc = clear_work(r, err);
    if (rc == 0 && write_fresh(r, err)) {
        struct err ignored;

        (void)file_remove_tree(r->fresh, &ignored); /* report the first error */
        (void)rmdir(r->old);                        /* unless an earlier restore was cut short */
        (void)rmdir(r->work);
        rc = -1;
    }
    if (rc == 0) {
        output_progress("restore, step 3 of 3: moving the files into place");
        rc = swap(r, err);
    }
    close(lock);
    return rc;
}

static int write_ini(struct restore *r, struct err *err)
{
    const char *dir = args_path(r->args, "config-dir", "WEFT_CONFIG_DIR", "/etc/weft");

    const struct store_file *ini = backup_find_file(&r->files, INI);

    if (r->has_ini || !ini)
        return 0;
    if (file_mkdirs(dir, 0755, err))
        return -1;
    if (strcmp(r->state, r->settings.state_dir) == 0)
        return file_write(r->ini, ini->data, 0644, err);
    r->settings.state_dir = r->state;
    return server_settings_write(r->ini, &r->settings, err);
}

static void report_json(const struct restore *r)
{
    const struct store_file *made = backup_find_file(&r->files, MADE);
    const struct later_documents *d = &r->carried.documents;
    const struct lost_revisions *lost = &r->carried.revisions;
    struct output_object o;
    struct json_writer *w = output_begin(&o);

    json_str_if(w, "made", made ? made->data : STR_NONE);
    json_cstr(w, "stateDir", r->state);
    json_cstr(w, "settings", r->ini);
    json_bool(w, "authorityRestored", !r->carried.keeps_authority);
    json_uint(w, "keptHosts", r->carried.ledger.hosts);
    json_uint(w, "lostHosts", r->carried.ledger.lost_hosts);
    json_uint(w, "keptEjections", r->carried.ledger.ejections);
    json_uint(w, "revokedLabels", r->carried.ledger.revoked_labels);
    json_uint(w, "revokedTokens", r->carried.ledger.revoked_tokens);
    json_uint(w, "revokedOperators", r->carried.ledger.revoked_operators);
    json_strs(w, "keptDocuments", d->kept.items, d->kept.count);
    json_strs(w, "uncheckedProviders", d->unchecked.items, d->unchecked.count);
    json_strs(w, "expiredCredentials", d->expired.items, d->expired.count);
    json_uint(w, "undoneRevisions", lost->count);
    json_strs(w, "openings", lost->openings.items, lost->openings.count);
    json_bool(w, "awaitsHosts", lost->awaits_hosts);
    json_bool(w, "rootChanged", r->has_another_root);
    json_str_if(w, "replaced", str_from(r->kept));
    json_bool(w, "usedEtcd", r->used_etcd);
    json_bool(w, "needsPassphrase", r->needs_passphrase);
    json_cstr(w, "advertise", r->settings.advertise);
    output_end(&o);
}

static void report_documents(const struct later_documents *d)
{
    for (size_t i = 0; i < d->kept.count; i++)
        printf("  changed   %.*s after the backup was made: that change stays\n",
               STR_ARG(d->kept.items[i]));
    for (size_t i = 0; i < d->unchecked.count; i++)
        printf("  check     %.*s: it admits whom it admitted at the time of the backup\n",
               STR_ARG(d->unchecked.items[i]));
    for (size_t i = 0; i < d->expired.count; i++)
        printf("  expired   %.*s: store a valid certificate with weft credential create\n",
               STR_ARG(d->expired.items[i]));
}

static void report_revisions(const struct lost_revisions *lost)
{
    if (lost->awaits_hosts)
        puts("  rules     hosts keep theirs; weft status will say whether the backup lacks any");
    if (lost->count > 0)
        printf("  undone    %zu later revision(s): hosts get the rules of the backup\n",
               lost->count);
    for (size_t i = 0; i < lost->openings.count; i++)
        printf("  may open  %.*s\n", STR_ARG(lost->openings.items[i]));
}

static void report_lost_hosts(const struct ledger_carried *c)
{
    size_t named = MIN(c->lost_hosts, COUNT(c->lost_names));

    for (size_t i = 0; i < named; i++)
        printf(
            "  lost      the later host %s, since a host of the backup has its name. Remove\n"
            "            that one, and on the later one run: weft join NEW-TOKEN --again --start\n",
            c->lost_names[i]);
    if (c->lost_hosts > named)
        printf("  lost      %zu more host(s) in the same way\n", c->lost_hosts - named);
}

static void report_lost_grants(const struct ledger_carried *c)
{
    size_t named = MIN(c->lost_grants, COUNT(c->regrants));

    if (named == 0)
        return;
    printf("  lost      %zu grant(s) given after the backup was made. Their services refuse all\n"
           "            calls from the start of the server until you run:\n",
           c->lost_grants);
    for (size_t i = 0; i < named; i++)
        printf("              weft host grant %s\n", c->regrants[i]);
    if (c->lost_grants > named)
        puts("            weft status names the others.");
}

static void report(const struct restore *r)
{
    const struct store_file *made = backup_find_file(&r->files, MADE);

    if (made)
        printf("  backup    of %.*s\n", STR_ARG(made->data));
    printf("  restored  %s/%s%s\n", r->state, SERVER_DATABASE,
           r->carried.keeps_authority ? "; the authority stays as it was" : " and " SERVER_CA "/");
    printf("  %s   %s\n", r->has_ini ? "kept   " : "created", r->ini);
    if (r->loses_copies)
        puts("  needs     backup_command in that file: the backup's server.ini had one, and "
             "without\n"
             "            it no backup leaves this machine");
    if (r->carried.ledger.hosts)
        printf("  joined    %zu host(s) after the backup was made: they stay members\n",
               r->carried.ledger.hosts);
    report_lost_hosts(&r->carried.ledger);
    report_lost_grants(&r->carried.ledger);
    if (r->carried.ledger.ejections)
        printf("  ejected   %zu host(s) after the backup was made: they stay out\n",
               r->carried.ledger.ejections);
    if (r->carried.ledger.revoked_labels)
        printf("  revoked   %zu label(s) after the backup was made: they stay revoked\n",
               r->carried.ledger.revoked_labels);
    if (r->carried.ledger.revoked_tokens)
        printf("  revoked   %zu join token(s), for they may have been used since: make new ones\n",
               r->carried.ledger.revoked_tokens);
    if (r->carried.ledger.revoked_operators)
        printf("  revoked   %zu operator credential(s), whose state is unknown: make new ones\n",
               r->carried.ledger.revoked_operators);
    report_revisions(&r->carried.revisions);
    report_documents(&r->carried.documents);
    if (r->has_another_root)
        printf(
            "  warning   the backup has another root than the state that it replaces. On each\n"
            "            host that does not trust it, run: weft join NEW-TOKEN --again --start\n");
    if (r->kept && r->replaces_copy)
        printf("  before    %s, a copy of etcd. Restoring it gives a lone server too.\n"
               "            The way back to the others: weft server join TOKEN --replace --start\n",
               r->kept);
    else if (r->kept)
        printf("  before    %s, the way back: weft restore %s\n"
               "            and then weft agree, if weft status asks for it\n",
               r->kept, r->kept);
    if (r->used_etcd)
        printf("  alone     the mesh used etcd, and this server does not: all other servers must\n"
               "            stay stopped. Then run weft server move --to etcd (your own etcd needs "
               "an\n"
               "            empty prefix), and on the others weft server join TOKEN --replace "
               "--start\n");
    if (r->needs_passphrase)
        printf("  needs     the passphrase of the authority's keys at its start: "
               "ca_passphrase_file in %s, or the credential\n"
               "            " PASSPHRASE_CREDENTIAL " of its unit\n",
               r->ini);
    if (!addr_is_any(&r->settings.listen) && !local_address_exists(&r->settings.listen))
        printf("  needs     the address of listen in %s, which this machine does not have\n",
               r->ini);
    printf("\n  Start the server:\n    %s\n\n"
           "  Hosts look for it at %s: this machine has to answer there.\n"
           "  If it cannot, change advertise, and on each host run: weft join NEW-TOKEN --start\n",
           command_start_hint("weft-server", "weft server run"), r->settings.advertise);
}

int server_restore(const struct args *args)
{
    const bool is_piped = strcmp(args->rest[0], "-") == 0;
    struct restore r = {.args = args, .source = is_piped ? "standard input" : args->rest[0]};
    struct err err;
    int rc;

    arena_init(&r.arena);
    (void)umask(077); /* files that others may read get their mode explicitly */
    output_progress("restore, step 1 of 3: reading %s", r.source);
    rc = (is_piped && save_input(&r, &err)) || read_source(&r, &err) || read_settings(&r, &err) ||
         ownership_open(args, &r.settings, r.state, &r.owner, &err) ||
         owner_become_with_groups(&r.owner, &err) || restore_state(&r, &err) ||
         owner_return(&r.owner, &err) || write_ini(&r, &err);
    output_progress_clear();
    if (rc == 0) {
        const struct store_file *made = backup_find_file(&r.files, MADE);
        const char *agreed = r.carried.revisions.openings.count ? ", with --open-access" : "";

        command_audit(&r.settings, r.state, "restore",
                      str_from(is_piped ? r.source : init_make_absolute(r.source, &r.arena)),
                      made ? arena_printf(&r.arena, "backup of %.*s%s", STR_ARG(made->data), agreed)
                           : str_sub(str_from(agreed), 2, SIZE_MAX));
        (output_is_json(args) ? report_json : report)(&r);
    }
    store_image_close(r.image);
    backup_scratch_close(r.scratch);
    arena_done(&r.arena);
    return rc ? command_failed(&err) : EXIT_DONE;
}
