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
#include "cmd/server/offline/offline.h"
#include "cmd/server/state/module.h"
#include "cmd/server/storage/own_member.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"
#include "mesh/os/server_account.h"
#include "mesh/os/state_owner.h"
#include "store/store.h"

#define AGENT_LOGS "/var/log/weft"

struct transfer {
    struct arena arena;
    const char *dir, *config_dir;
    struct owner agent, to;
    const char *exposed; /* see find_exposed */
};

typedef void file_fn(void *transfer, const char *path);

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

/* A mount for backups may hang, which must not keep the server from starting. */
static bool stat_within(const char *path, struct stat *st)
{
    struct err absent;
    int fd = file_open_within(path, O_PATH, 0, &absent);
    bool is_known = fd >= 0 && fstat(fd, st) == 0;

    if (fd >= 0)
        (void)close(fd);
    return is_known;
}

/* Open the path if it belongs to the agent's account. So no link leads to another user's file. */
static int open_of_agent(const struct transfer *t, const char *path, struct stat *st)
{
    int fd;

    if (!stat_within(path, st) || !is_of_agent(t, st))
        return -1;
    fd = open(path, O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0 || (fstat(fd, st) == 0 && is_of_agent(t, st)))
        return fd;
    (void)close(fd);
    return -1;
}

static void give_open(const struct transfer *t, int fd, const struct stat *st, const char *path)
{
    if (fchown(fd, t->to.uid, st->st_gid == t->agent.gid ? t->to.gid : st->st_gid) == 0)
        fprintf(stderr, "weft: %s now belongs to the server's account\n", path);
    else
        fprintf(stderr, "weft: warning: %s keeps its owner: %s\n", path, strerror(errno));
}

/* Give a file of the agent's account if it is directly in the folder of the settings. */
static void give_config_file(void *transfer, const char *path)
{
    struct transfer *t = transfer;
    const struct str prefix = arena_printf(&t->arena, "%s/", t->config_dir);
    struct stat st;
    int fd;

    if (!path || !str_starts(str_from(path), prefix) || strchr(path + prefix.n, '/'))
        return;
    fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0)
        return;
    if (fstat(fd, &st) == 0 && S_ISREG(st.st_mode) && st.st_nlink == 1 && is_of_agent(t, &st))
        give_open(t, fd, &st, path);
    (void)close(fd);
}

/* A folder on the way to the file lets the server pass, which is in the agent's group. */
void ownership_give_file(const char *dir, const char *path)
{
    struct transfer t;

    transfer_init(&t, dir, owner_of_folder(dir));
    for (size_t n = 1; path && t.to.uid == server_account_uid() && n <= strlen(path); n++) {
        struct stat st;
        int fd = path[n] == '/' || !path[n]
                     ? open_of_agent(&t, arena_str(&t.arena, (struct str){path, n}).p, &st)
                     : -1;

        if (fd < 0)
            continue;
        if (S_ISREG(st.st_mode))
            give_open(&t, fd, &st, path);
        else if (S_ISDIR(st.st_mode) && !(st.st_mode & 077) && !fchown(fd, st.st_uid, t.agent.gid))
            (void)fchmod(fd, (st.st_mode & 0700) | S_IXGRP); /* the caller tries to read the file */
        (void)close(fd);
    }
    arena_done(&t.arena);
}

static bool is_destination(const char *word)
{
    struct stat st;

    return strstr(word, ".backup") ||
           (word[0] == '/' && stat_within(word, &st) && S_ISDIR(st.st_mode));
}

/* A command's own files are its program, the values of options, such as the key of scp -i, and its
 * destination. Other operands may be files of the agent that are copied along. */
static void each_file_of_command(struct transfer *t, const char *command, file_fn *fn)
{
    static const char separators[] = " \t\"'=;&|<>()";
    bool is_operand = false;

    for (const char *at = command; at && *at; at += strspn(at, separators)) {
        const char *word = arena_str(&t->arena, (struct str){at, strcspn(at, separators)}).p;

        if (!str_starts(str_from(word), STR(AGENT_LOGS)) && (!is_operand || is_destination(word)))
            fn(t, word);
        is_operand = word[0] != '-';
        at += strlen(word);
    }
}

static void each_file_of_settings(struct transfer *t, const struct server_settings *s, file_fn *fn)
{
    fn(t, s->ca_passphrase_file);
    SERVER_MODULES_CALL(each_file, s, fn, t);
}

/* What everybody may read is taken to be no secret. */
static void find_exposed(void *transfer, const char *path)
{
    struct transfer *t = transfer;
    struct stat st;

    if (path && path[0] == '/' && stat_within(path, &st) &&
        (st.st_uid == t->agent.uid ||
         (st.st_gid == t->agent.gid && (st.st_mode & (S_IRGRP | S_IROTH)) == S_IRGRP)))
        t->exposed = path;
}

void ownership_note_exposed(const struct server_settings *s, struct problem **note)
{
    struct transfer t;

    if (geteuid() == 0 || geteuid() != server_account_uid())
        return;
    transfer_init(&t, s->state_dir, owner_of_folder(s->state_dir));
    if (t.agent.is_other && t.agent.uid != t.to.uid) {
        each_file_of_command(&t, s->backup_command, find_exposed);
        each_file_of_settings(&t, s, find_exposed);
    }
    if (t.exposed)
        problem_raise_note(note,
                           "the agent's account can read %s, which server.ini names: if it is only "
                           "for the server, run chown -R " SERVER_ACCOUNT
                           ": %s, and restart the server",
                           t.exposed, t.exposed);
    arena_done(&t.arena);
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
        give_config_file(t, etcd.ca_file);
        give_config_file(t, etcd.cert_file);
        give_config_file(t, etcd.key_file);
    }
    return 0;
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
    t->config_dir = config;
    if (stat(config, &st) == 0 && is_of_agent(t, &st))
        fprintf(stderr, "weft: warning: the agent's account can replace %s; run: chown root %s\n",
                ini, config);
    give_config_file(t, ini);
    each_file_of_settings(t, &s, give_config_file);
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
