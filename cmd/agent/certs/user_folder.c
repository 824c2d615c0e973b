#include "cmd/agent/certs/user_folder.h"

#include <endian.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "mesh/os/file.h"
#include "mesh/os/log.h"

#define ACCESS_LIST  "system.posix_acl_access"
#define DEFAULT_LIST "system.posix_acl_default"

static const char *const any_suffix[] = {"", NULL};

const char *user_folder_beside(const char *socket, const char *name, struct arena *a)
{
    const char *slash = strrchr(socket, '/');

    return arena_printf(a, "%.*s%s", slash ? (int)(slash - socket) + 1 : 0, socket, name).p;
}

/* A namespace and a name are DNS labels, so neither contains a dot. */
const char *user_folder_path(const char *parent, const struct local_service *s, struct arena *a)
{
    return arena_printf(a, "%s/%.*s.%.*s", parent, STR_ARG(s->ns), STR_ARG(s->name)).p;
}

bool user_folder_has_user(const struct local_service *s)
{
    return s->calls.has_user && s->calls.user != CALLER_KEY_NOBODY;
}

/* ---- permissions ---- */

/* An access control list in the kernel's format (linux/posix_acl_xattr.h), little-endian. */
struct acl_entry {
    uint16_t tag, rights;
    uint32_t id;
};

struct acl {
    uint32_t version;
    struct acl_entry entries[5];
};

enum {
    ACL_VERSION = 2,
    ACL_OWNER = 0x01,
    ACL_USER = 0x02,
    ACL_GROUP = 0x04,
    ACL_MASK = 0x10,
    ACL_OTHERS = 0x20
};

static struct acl acl_for(uint32_t user, uint16_t rights)
{
    return (struct acl){.version = htole32(ACL_VERSION),
                        .entries = {{htole16(ACL_OWNER), htole16(7), UINT32_MAX},
                                    {htole16(ACL_USER), htole16(rights), htole32(user)},
                                    {htole16(ACL_GROUP), 0, UINT32_MAX},
                                    {htole16(ACL_MASK), htole16(rights), UINT32_MAX},
                                    {htole16(ACL_OTHERS), 0, UINT32_MAX}}};
}

static bool has_acl(const char *path, const char *list, const struct acl *wanted)
{
    struct acl found;

    return getxattr(path, list, &found, sizeof(found)) == (ssize_t)sizeof(found) &&
           memcmp(&found, wanted, sizeof(found)) == 0;
}

/* Refuse a symbolic link and a folder of another user, because the agent's socket may be anywhere.
 */
static int check_folder(const char *path, struct err *err)
{
    struct stat st;

    if (lstat(path, &st))
        return err_errno(err, ERR_IO, "cannot inspect %s", path);
    if (!S_ISDIR(st.st_mode) || st.st_uid != geteuid())
        return err_set(err, ERR_CONFLICT, "%s is not a folder of the agent's user: remove it",
                       path);
    return 0;
}

/* The default ACL lets the user read each file from the moment it is created. */
int user_folder_open(const char *parent, const char *path, uint32_t user, struct err *err)
{
    const struct acl access = acl_for(user, 5), inherited = acl_for(user, 4);

    if (file_mkdirs(parent, 0711, err) || check_folder(parent, err) ||
        file_mkdirs(path, 0700, err) || check_folder(path, err))
        return -1;
    if (chmod(parent, 0711))
        return err_errno(err, ERR_IO, "%s cannot be opened to others", parent);
    if (!has_acl(path, DEFAULT_LIST, &inherited)) /* the files have it too */
        user_folder_clear(path, NULL, NULL);
    if (setxattr(path, ACCESS_LIST, &access, sizeof(access), 0) ||
        setxattr(path, DEFAULT_LIST, &inherited, sizeof(inherited), 0))
        return err_errno(err, ERR_IO, "%s cannot be given to user %u", path, user);
    return 0;
}

/* ---- files ---- */

/* With an ACL, the bits of the group are the most that the user gets. */
int user_folder_write(const char *file, struct str text, struct err *err)
{
    return file_write(file, text, 0640, err);
}

void user_folder_clear(const char *path, user_folder_keep_fn *keep, void *arg)
{
    char **names;
    size_t count;
    struct err err;
    struct arena a;

    if (check_folder(path, &err) || file_list(path, any_suffix, &names, &count, &err))
        return;
    arena_init(&a);
    for (size_t i = 0; i < count; i++) {
        const char *file = arena_printf(&a, "%s/%s", path, names[i]).p;

        if ((!keep || !keep(arg, file)) && file_remove_tree(file, &err))
            log_warn("%s", err.text);
    }
    arena_done(&a);
    file_list_free(names, count);
}

/* ---- all folders ---- */

/* The files stay while the user directory does not answer. */
static bool keeps_files(const struct self *self, struct str folder,
                        bool (*wants)(const struct local_service *s))
{
    struct str ns;

    if (!str_cut(&folder, '.', &ns))
        return false;
    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];

        if (str_eq(s->ns, ns) && str_eq(s->name, folder) && wants(s))
            return user_folder_has_user(s) || s->calls.is_user_unknown;
    }
    return false;
}

void user_folders_prune(const char *parent, const struct self *self,
                        bool (*wants)(const struct local_service *s))
{
    char **names;
    size_t count;
    struct err absent;
    struct arena a;

    if (check_folder(parent, &absent) || file_list(parent, any_suffix, &names, &count, &absent))
        return;
    arena_init(&a);
    for (size_t i = 0; i < count; i++) {
        if (!keeps_files(self, str_from(names[i]), wants))
            user_folder_clear(arena_printf(&a, "%s/%s", parent, names[i]).p, NULL, NULL);
    }
    arena_done(&a);
    file_list_free(names, count);
}
