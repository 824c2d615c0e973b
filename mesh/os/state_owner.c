#include "mesh/os/state_owner.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/os/account.h"
#include "mesh/os/file.h"
#include "mesh/os/server_account.h"

#define AGENT       "agent"
#define DATABASE    "weft.db"
#define SHARED_MODE 0711
#define LEVELS      32u /* of folders; each takes a descriptor */

struct walk {
    const struct owner *to;
    uid_t former;             /* the account that had the files; 0: none */
    bool are_links_protected; /* nobody can make a hard link to a file that they cannot write */
};

/* An open folder. The path is only for messages. */
struct folder {
    int fd;
    const char *path;
    unsigned level;
};

static void give_entries(const struct walk *w, const struct folder *f);

static void warn_kept(const char *path, const char *why)
{
    fprintf(stderr, "weft: warning: %s keeps its owner: %s\n", path, why);
}

/* Where links are not protected, their count proves nothing: one can be removed after the open. */
static bool may_give(const struct walk *w, const struct stat *st)
{
    if (S_ISDIR(st->st_mode) || st->st_uid == w->to->uid || (w->former && st->st_uid == w->former))
        return true;
    return st->st_nlink == 1 && w->are_links_protected;
}

static void give_open(const struct walk *w, const struct folder *entry)
{
    struct stat st;

    if (fstat(entry->fd, &st) || !may_give(w, &st)) {
        warn_kept(entry->path, "it may be a hard link to a file elsewhere");
        return;
    }
    if ((st.st_uid != w->to->uid && fchown(entry->fd, w->to->uid, w->to->gid)) ||
        (entry->level == 1 && (st.st_mode & 077) && fchmod(entry->fd, st.st_mode & 0700)))
        warn_kept(entry->path, strerror(errno));
    else if (S_ISDIR(st.st_mode) && entry->level < LEVELS)
        give_entries(w, entry);
}

static void give_entry(const struct walk *w, const struct folder *f, const char *name)
{
    char path[PATH_MAX];
    struct folder entry = {.path = path, .level = f->level + 1};
    struct stat st;

    if (snprintf(path, sizeof(path), "%s/%s", f->path, name) < 0 ||
        fstatat(f->fd, name, &st, AT_SYMLINK_NOFOLLOW))
        return;
    if (!S_ISDIR(st.st_mode) && !S_ISREG(st.st_mode)) {
        if (S_ISLNK(st.st_mode) && w->former != w->to->uid && fstatat(f->fd, name, &st, 0) == 0 &&
            st.st_uid == w->former)
            warn_kept(path, "it is a symbolic link; use chown if weft needs what it leads to");
        return;
    }
    entry.fd = openat(f->fd, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (entry.fd < 0) {
        if (errno != ENOENT)
            warn_kept(path, strerror(errno));
        return;
    }
    give_open(w, &entry);
    (void)close(entry.fd); /* nothing was written */
}

/* In the state folder itself, agent/ and the database are left to the caller. */
static void give_entries(const struct walk *w, const struct folder *f)
{
    int fd = fcntl(f->fd, F_DUPFD_CLOEXEC, 0);
    DIR *list = fd < 0 ? NULL : fdopendir(fd);

    if (!list) {
        warn_kept(f->path, strerror(errno));
        if (fd >= 0)
            (void)close(fd);
        return;
    }
    for (const struct dirent *e; (e = readdir(list));) {
        const char *name = e->d_name;

        if (strcmp(name, ".") != 0 && strcmp(name, "..") != 0 &&
            (f->level > 0 || (strcmp(name, AGENT) != 0 && strcmp(name, DATABASE) != 0)))
            give_entry(w, f, name);
    }
    (void)closedir(list);
}

static int open_top(const char *dir, struct folder *top, struct stat *st, struct err *err)
{
    if (file_mkdirs(dir, 0700, err))
        return -1;
    *top = (struct folder){.fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), .path = dir};
    if (top->fd >= 0 && fstat(top->fd, st) == 0)
        return 0;
    (void)err_errno(err, ERR_IO, "%s", dir);
    if (top->fd >= 0)
        (void)close(top->fd);
    return -1;
}

static int give_top(const struct folder *top, const struct owner *to, mode_t mode, struct err *err)
{
    if (fchown(top->fd, to->uid, to->gid) || fchmod(top->fd, mode))
        return err_errno(err, ERR_IO, "cannot give %s to user %u", top->path, (unsigned)to->uid);
    return 0;
}

static struct walk walk_from(uid_t former, const struct owner *to)
{
    return (struct walk){to, former, file_flag_is_on("/proc/sys/fs/protected_hardlinks")};
}

static bool is_account(const char *name, uid_t uid)
{
    struct account account;
    struct err absent;

    return account_local_user(name, &account, &absent) == 0 && account.uid == uid;
}

int state_owner_set_server(const char *dir, const struct owner *to, struct err *err)
{
    struct stat st, database;
    struct folder top;
    struct walk w;
    int rc;

    if (open_top(dir, &top, &st, err))
        return -1;
    w = walk_from(st.st_uid, to);
    /* After an interruption, only the database still shows the former account. */
    if (fstatat(top.fd, DATABASE, &database, AT_SYMLINK_NOFOLLOW) == 0 &&
        is_account(OWNER_ACCOUNT, database.st_uid))
        w.former = database.st_uid;
    rc = give_top(&top, to, SHARED_MODE, err);
    if (rc == 0) {
        give_entries(&w, &top);
        give_entry(&w, &top, DATABASE);
    }
    (void)close(top.fd);
    return rc;
}

int state_owner_set_agent(const char *dir, const struct owner *to, struct err *err)
{
    const struct walk w = walk_from(to->uid, to);
    struct stat st, database;
    struct folder top;
    int rc = 0;

    if (open_top(dir, &top, &st, err))
        return -1;
    if (!is_account(SERVER_ACCOUNT, st.st_uid) && (st.st_mode & 0777) != SHARED_MODE &&
        fstatat(top.fd, DATABASE, &database, AT_SYMLINK_NOFOLLOW)) {
        rc = give_top(&top, to, 0700, err);
        if (rc == 0)
            give_entries(&w, &top);
    } else if (st.st_uid != to->uid &&
               (fchmod(top.fd, SHARED_MODE) || (mkdirat(top.fd, AGENT, 0700) && errno != EEXIST))) {
        rc = err_errno(err, ERR_IO, "cannot make %s/" AGENT, dir);
    }
    if (rc == 0)
        give_entry(&w, &top, AGENT);
    (void)close(top.fd);
    return rc;
}

int state_owner_open_agent(const char *name, const char *dir, bool is_default, struct owner *out,
                           struct err *err)
{
    struct owner wanted = {0};
    char agent[PATH_MAX];
    struct stat st;

    (void)snprintf(agent, sizeof(agent), "%s/" AGENT, dir); /* a longer path fails later */
    /* Root's default folder is one that systemd-tmpfiles has just made. */
    if (geteuid() != 0 || stat(dir, &st) ||
        !(is_account(SERVER_ACCOUNT, st.st_uid) ||
          (is_default && (st.st_uid == 0 || (st.st_mode & 0777) == SHARED_MODE))))
        return owner_open(name, dir, is_default, out, err);
    if (name || file_is_absent(agent)) {
        if (owner_find_account(name ? name : OWNER_ACCOUNT, name != NULL, &wanted, err) ||
            state_owner_set_agent(dir, &wanted, err))
            return -1;
    }
    *out = owner_of_agent(dir);
    return 0;
}
