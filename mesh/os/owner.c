#include "mesh/os/owner.h"

#include <fcntl.h>
#include <grp.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "mesh/os/file.h"

int owner_find_account(const char *name, bool is_asked, struct owner *out, struct err *err)
{
    struct account user;
    struct err lookup;
    uint64_t uid;

    if (account_local_user(name, &user, &lookup) == 0 ||
        account_find_user(name, &user, &lookup) == 0) {
        *out = (struct owner){user.uid != 0, user.uid, user.gid};
    } else if (lookup.code != ERR_MISSING && !str_uint(str_from(name), 0, UINT32_MAX - 1, &uid)) {
        if (is_asked)
            return err_set(err, ERR_IO, "--user %s: %s", name, lookup.text);
    } else if (is_asked) {
        if (!str_uint(str_from(name), 0, UINT32_MAX - 1, &uid))
            return err_set(err, ERR_INVALID,
                           "--user %s: there is no such account (systemd-sysusers makes the "
                           "package's, weft and weft-server)",
                           name);
        *out = (struct owner){uid != 0, (uid_t)uid, (gid_t)uid};
    }
    return 0;
}

/* Of a folder that exists. */
static int take_over(const char *dir, bool is_asked, struct owner *o, struct err *err)
{
    struct stat st;

    if (stat(dir, &st))
        return err_errno(err, ERR_IO, "cannot look at %s", dir);
    if (is_asked && st.st_uid != o->uid)
        return err_set(err, ERR_CONFLICT,
                       "%s belongs to user %u, not to user %u: give it away first, chown -R %u:%u %s",
                       dir, (unsigned)st.st_uid, (unsigned)o->uid, (unsigned)o->uid,
                       (unsigned)o->gid, dir);
    *o = (struct owner){st.st_uid != 0, st.st_uid, st.st_gid};
    return 0;
}

/* The folder was made by us a moment ago, in one that only root writes, so it is no link. */
static int give(const char *dir, const struct owner *o, struct err *err)
{
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC), rc = 0;

    if (fd < 0 || fchown(fd, o->uid, o->gid))
        rc = err_errno(err, ERR_IO, "cannot give %s to user %u", dir, (unsigned)o->uid);
    if (fd >= 0)
        (void)close(fd); /* nothing was written */
    return rc;
}

static int make(const char *dir, const struct owner *o, struct err *err)
{
    char parent[4096];
    const char *slash = strrchr(dir, '/');

    (void)snprintf(parent, sizeof(parent), "%.*s", (int)(slash ? slash - dir : 0), dir);
    if (*parent && file_mkdirs(parent, o->is_other ? 0755 : 0700, err))
        return -1;
    return file_mkdirs(dir, 0700, err) || (o->is_other && give(dir, o, err)) ? -1 : 0;
}

int owner_open(const char *name, const char *dir, bool is_default, struct owner *out,
               struct err *err)
{
    *out = (struct owner){false, geteuid(), getegid()};
    if (geteuid() != 0) {
        if (name)
            return err_set(err, ERR_DENIED,
                           "--user %s: only root can make files for another account", name);
        return file_mkdirs(dir, 0700, err);
    }
    if ((name || is_default) && owner_find_account(name ? name : OWNER_ACCOUNT, name != NULL, out, err))
        return -1;
    return file_exists(dir) ? take_over(dir, name != NULL, out, err) : make(dir, out, err);
}

struct owner owner_of_folder(const char *dir)
{
    struct owner o = {false, geteuid(), getegid()};
    struct err ignored; /* there is no such folder */

    if (o.uid == 0)
        (void)take_over(dir, false, &o, &ignored);
    return o;
}

/* A link counts as the account's that made it, whatever it leads to. */
struct owner owner_of_agent(const char *dir)
{
    char agent[4096];
    struct stat st;

    (void)snprintf(agent, sizeof(agent), "%s/agent", dir);
    if (geteuid() != 0 || lstat(agent, &st))
        return owner_of_folder(dir);
    return st.st_uid ? (struct owner){true, st.st_uid, st.st_gid} : owner_of_folder(agent);
}

int owner_become(const struct owner *o, struct err *err)
{
    if (!o->is_other)
        return 0;
    if (setgroups(0, NULL) || setegid(o->gid) || seteuid(o->uid))
        return err_errno(err, ERR_DENIED, "cannot act as user %u", (unsigned)o->uid);
    return 0;
}

int owner_become_with_groups(const struct owner *o, struct err *err)
{
    struct account_ids groups = {0};
    struct account user;
    struct err unknown; /* a folder may belong to a number without an account */
    int rc = 0;

    if (!o->is_other)
        return 0;
    if (account_find_uid(o->uid, &user, &unknown) == 0)
        groups = account_find_groups(&user);
    if (setgroups(groups.count, groups.items) || setegid(o->gid) || seteuid(o->uid))
        rc = err_errno(err, ERR_DENIED, "cannot act as user %u", (unsigned)o->uid);
    mem_free(groups.items);
    return rc;
}

int owner_drop_root(const struct owner *o, struct err *err)
{
    if (o->is_other && (setgroups(0, NULL) || setgid(o->gid) || setuid(o->uid)))
        return err_errno(err, ERR_DENIED, "cannot become user %u", (unsigned)o->uid);
    return 0;
}

int owner_return(const struct owner *o, struct err *err)
{
    if (!o->is_other)
        return 0;
    if (seteuid(0) || setegid(0))
        return err_errno(err, ERR_DENIED, "cannot act as root again");
    return 0;
}

/* Set before any thread starts. */
static struct owner served;

void owner_serve(struct owner o)
{
    served = o;
}

static bool is_in_served_folder(const char *path)
{
    const char *slash = strrchr(path, '/');
    char folder[4096];
    struct stat st;

    (void)snprintf(folder, sizeof(folder), "%.*s", (int)(slash ? slash - path : 0), path);
    return stat(folder, &st) == 0 && st.st_uid == served.uid;
}

/* The account could put a link to another file at `path`, so only what is there itself, and has no
 * other name, is given away. */
void owner_hand_over(const char *path, int fd)
{
    struct stat there, open_one;
    int at;

    if (!served.is_other || !is_in_served_folder(path))
        return;
    at = open(path, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (at < 0)
        return;
    if (fstat(at, &there) == 0 && there.st_uid == 0 && there.st_nlink == 1 &&
        (fd < 0 ? S_ISSOCK(there.st_mode)
                : fstat(fd, &open_one) == 0 && open_one.st_dev == there.st_dev &&
                      open_one.st_ino == there.st_ino))
        (void)!fchownat(at, "", served.uid, served.gid, AT_EMPTY_PATH); /* else it stays root's */
    (void)close(at);
}
