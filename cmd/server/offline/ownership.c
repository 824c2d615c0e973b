#include "cmd/server/offline/ownership.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "cmd/cli/unit.h"
#include "cmd/server/offline/init_parts.h"
#include "cmd/server/state/acme_settings.h"
#include "cmd/server/storage/own_member.h"
#include "mesh/document/settings.h"
#include "mesh/os/file.h"
#include "mesh/os/server_account.h"
#include "mesh/os/state_owner.h"
#include "store/store.h"

/* The state folder has a link with this suffix to each file outside that has changed its owner. The
 * units of release 0.5.0 follow links when they take the folder back, and so take these too. */
#define LINK_SUFFIX ".given"

struct transfer {
    struct arena arena;
    const char *dir;
    struct owner agent, to;
};

static void transfer_init(struct transfer *t, const char *dir, struct owner to)
{
    struct err absent;

    *t = (struct transfer){.dir = dir, .to = to};
    arena_init(&t->arena);
    (void)!owner_find_account(OWNER_ACCOUNT, false, &t->agent, &absent); /* else nothing is its */
}

/* ---- files outside the state folder ---- */

static bool is_of_agent(const struct transfer *t, const struct stat *st)
{
    return t->agent.is_other && t->to.is_other && t->agent.uid != t->to.uid &&
           st->st_uid == t->agent.uid;
}

/* Open the path if it belongs to the agent's account. So no link leads to another user's file. */
static int open_of_agent(const struct transfer *t, const char *path, struct stat *st)
{
    int fd;

    if (stat(path, st) || !is_of_agent(t, st))
        return -1;
    fd = open(path, O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0 || (fstat(fd, st) == 0 && is_of_agent(t, st)))
        return fd;
    (void)close(fd);
    return -1;
}

static void warn_kept(const struct transfer *t, const char *path)
{
    fprintf(stderr,
            "weft: warning: %s belongs to the agent's account; if it is only for the server, run: "
            "chown -R %u %s\n",
            path, (unsigned)t->to.uid, path);
}

/* Let the server, which is in the agent's group, pass through the agent's folders to the path. */
static void open_parents(struct transfer *t, const char *path)
{
    for (const char *end = path; (end = strchr(end + 1, '/'));) {
        const char *parent = arena_str(&t->arena, (struct str){path, (size_t)(end - path)}).p;
        struct stat st;
        int fd = open_of_agent(t, parent, &st);

        if (fd < 0)
            continue;
        if (S_ISDIR(st.st_mode) && !(st.st_mode & 077) &&
            (fchown(fd, st.st_uid, t->agent.gid) || fchmod(fd, (st.st_mode & 0700) | S_IXGRP)))
            warn_kept(t, parent);
        (void)close(fd);
    }
}

static void give_file(struct transfer *t, const char *path)
{
    const char *link;
    struct stat st;
    int fd;

    if (!path || path[0] != '/' ||
        str_starts(str_from(path), arena_printf(&t->arena, "%s/", t->dir)))
        return;
    open_parents(t, path);
    fd = open_of_agent(t, path, &st);
    if (fd < 0)
        return;
    link =
        arena_printf(&t->arena, "%s/%016llx" LINK_SUFFIX, t->dir, (unsigned long long)st.st_ino).p;
    if (!S_ISREG(st.st_mode) || (symlink(path, link) && errno != EEXIST) ||
        fchown(fd, t->to.uid, st.st_gid == t->agent.gid ? t->to.gid : st.st_gid))
        warn_kept(t, path);
    else
        fprintf(stderr, "weft: %s now belongs to the server's account\n", path);
    (void)close(fd);
}

/* The words of a shell command that are absolute paths, such as the key of scp -i. */
static void give_files_of_command(struct transfer *t, const char *command)
{
    static const char separators[] = " \t\"'=;&|<>()";

    for (const char *at = command; at && *at; at += strspn(at, separators)) {
        const struct str word = {at, strcspn(at, separators)};

        give_file(t, arena_str(&t->arena, word).p);
        at += word.n;
    }
}

static void give_files_of_settings(struct transfer *t, const struct server_settings *s)
{
    give_file(t, s->ca_passphrase_file);
    give_files_of_command(t, s->backup_command);
    for (const struct settings_section *x = s->sections; x; x = x->next) {
        if (x->type->schema == &acme_binding_schema) {
            give_file(t, ((const struct acme_binding *)x->values)->key_file);
        } else if (x->type->schema == &acme_zone_schema) {
            give_file(t, ((const struct acme_zone *)x->values)->key_file);
            give_file(t, ((const struct acme_zone *)x->values)->program);
        }
    }
}

/* The database names the files for an etcd of the operator. It is read as the folder's owner. */
static int give_files_of_etcd(struct transfer *t, const char *database, struct err *err)
{
    const struct owner reader = owner_of_folder(t->dir);
    struct etcd_settings etcd = {0};
    struct store_image *image;
    struct err unread; /* the server reports it */
    bool has_etcd;

    if (owner_become(&reader, err))
        return -1;
    image = store_image_open_locked(database, &unread);
    has_etcd = image && etcd_settings_of_image(image, &t->arena, &etcd);
    store_image_close(image);
    if (owner_return(&reader, err))
        return -1;
    if (has_etcd) {
        give_file(t, etcd.ca_file);
        give_file(t, etcd.cert_file);
        give_file(t, etcd.key_file);
    }
    return 0;
}

/* The server's unit of release 0.5.0 fails at a link that leads nowhere. */
static void remove_dangling_links(struct transfer *t)
{
    struct err unread;
    char **names;
    size_t count;

    if (file_list(t->dir, (const char *const[]){LINK_SUFFIX, NULL}, &names, &count, &unread))
        return;
    for (size_t i = 0; i < count; i++) {
        const char *link = server_path(&t->arena, t->dir, names[i]);

        if (file_is_absent(link))
            (void)unlink(link); /* or at the next start */
    }
    file_list_free(names, count);
}

void ownership_give_file(const char *dir, const char *path)
{
    struct transfer t;

    transfer_init(&t, dir, owner_of_folder(dir));
    if (t.to.uid == server_account_uid())
        give_file(&t, path);
    arena_done(&t.arena);
}

/* ---- folders ---- */

static bool is_home(const char *dir)
{
    struct stat its, home;

    return strcmp(dir, SERVER_ACCOUNT_HOME) == 0 ||
           (stat(dir, &its) == 0 && stat(SERVER_ACCOUNT_HOME, &home) == 0 &&
            its.st_dev == home.st_dev && its.st_ino == home.st_ino);
}

/* Change the account of a server that exists. Its member of etcd still runs as the former one. */
static int move_server(struct transfer *t, const char *database, struct err *err)
{
    const bool has_unit = is_home(t->dir) && command_start_hint(OWN_MEMBER_UNIT, NULL);
    struct err later;
    int lock = store_lock(database, err), rc;

    if (lock < 0)
        return -1;
    rc = give_files_of_etcd(t, database, err) || (has_unit && unit_pause(OWN_MEMBER_UNIT, err)) ||
         state_owner_set_server(t->dir, &t->to, err);
    (void)close(lock);
    if (has_unit && unit_resume(OWN_MEMBER_UNIT, &later))
        fprintf(stderr, "weft: warning: " OWN_MEMBER_UNIT ": %s\n", later.text);
    if (rc == 0)
        printf("the server's files in %s now belong to user %u\n", t->dir, (unsigned)t->to.uid);
    return rc ? -1 : 0;
}

/* server.ini may have been the agent's to write, so it cannot name another user's folder. */
static int give_state(struct transfer *t, struct err *err)
{
    const char *database = server_path(&t->arena, t->dir, SERVER_DATABASE);
    struct stat st;

    if (stat(t->dir, &st))
        return 0; /* the server reports it */
    if (!is_home(t->dir) && !is_of_agent(t, &st) && st.st_uid != t->to.uid)
        return err_set(err, ERR_CONFLICT, "%s belongs to user %u; first run: chown %u %s", t->dir,
                       (unsigned)st.st_uid, (unsigned)t->to.uid, t->dir);
    if (lstat(database, &st) == 0 && S_ISREG(st.st_mode) && st.st_uid != t->to.uid)
        return move_server(t, database, err);
    return state_owner_set_server(t->dir, &t->to, err);
}

/* Commands find the socket by the owners of these two folders (mesh/os/server_account.h). */
static int give_default_folders(const struct transfer *t, struct err *err)
{
    if ((!is_home(t->dir) && state_owner_set_server(SERVER_ACCOUNT_HOME, &t->to, err)) ||
        file_mkdirs(SERVER_ACCOUNT_RUN, 0755, err))
        return -1;
    if (chown(SERVER_ACCOUNT_RUN, t->to.uid, t->to.gid) || chmod(SERVER_ACCOUNT_RUN, 0755))
        return err_errno(err, ERR_IO, SERVER_ACCOUNT_RUN);
    return 0;
}

static int give_all(struct transfer *t, const struct args *a, struct err *err)
{
    const char *config = args_path(a, "config-dir", "WEFT_CONFIG_DIR", SERVER_CONFIG_DIR);
    const char *ini = server_config_path(a, &t->arena);
    struct server_settings s = {0};
    struct stat st;

    if (server_settings_read(ini, &t->arena, &s, err))
        return -1;
    t->dir = s.state_dir;
    if (stat(config, &st) == 0 && is_of_agent(t, &st))
        fprintf(stderr, "weft: warning: the agent's account can replace %s; run: chown root %s\n",
                ini, config);
    remove_dangling_links(t);
    give_file(t, ini);
    give_files_of_settings(t, &s);
    if (give_state(t, err))
        return -1;
    return strcmp(s.socket_path, SERVER_SHARED_SOCKET) == 0 ||
                   strcmp(s.socket_path, SERVER_ACCOUNT_SOCKET) == 0
               ? give_default_folders(t, err)
               : 0;
}

int server_chown(const struct args *a)
{
    struct owner to = {0};
    struct transfer t;
    struct err err;
    int rc;

    if (geteuid() != 0) {
        (void)err_set(&err, ERR_DENIED, "weft server chown needs root; use sudo");
        return command_failed(&err);
    }
    if (owner_find_account(args_text(a, "user", SERVER_ACCOUNT), true, &to, &err))
        return command_failed(&err);
    transfer_init(&t, NULL, to);
    rc = give_all(&t, a, &err);
    arena_done(&t.arena);
    return rc ? command_failed(&err) : EXIT_DONE;
}

/* A server that exists may be running, and keeps its account until its unit starts. */
int ownership_open(const struct args *a, const struct server_settings *s, const char *dir,
                   struct owner *out, struct err *err)
{
    const char *name = args_text(a, "user", NULL);
    struct owner to = {0};

    if (geteuid() == 0 && is_home(dir) && file_is_absent(SERVER_ACCOUNT_HOME "/" SERVER_DATABASE) &&
        (owner_find_account(name ? name : SERVER_ACCOUNT, name != NULL, &to, err) ||
         (to.is_other && state_owner_set_server(dir, &to, err))))
        return -1;
    if (owner_open(name, dir, is_home(dir), out, err))
        return -1;
    ownership_give_file(dir, s->ca_passphrase_file);
    return 0;
}
