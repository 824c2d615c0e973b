/* A module of the name service with one user, "orders", who is in the group 61001. The file that
 * $DIRECTORY_STATE names says how it behaves: "up", "down" (fails at once) or "hung" (waits until
 * the state changes). Each look-up that hangs appends a line to $DIRECTORY_WAITS. */
#include <errno.h>
#include <fcntl.h>
#include <nss.h>
#include <pwd.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define USER_ID  61234
#define GROUP_ID 61001

nss_getpwnam_r _nss_directory_getpwnam_r;
nss_getpwuid_r _nss_directory_getpwuid_r;
nss_initgroups_dyn _nss_directory_initgroups_dyn;

static char state(void)
{
    const char *path = getenv("DIRECTORY_STATE");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    char first = 'd';

    if (fd >= 0 && read(fd, &first, 1) != 1)
        first = 'd';
    if (fd >= 0)
        close(fd);
    return first;
}

static bool is_up(void)
{
    const char *waits = getenv("DIRECTORY_WAITS");
    int fd = waits && state() == 'h' ? open(waits, O_WRONLY | O_APPEND | O_CLOEXEC) : -1;

    if (fd >= 0) {
        (void)!write(fd, "\n", 1);
        close(fd);
    }
    while (state() == 'h')
        usleep(20000);
    return state() == 'u';
}

static enum nss_status answer(bool matches, struct passwd *out, int *error)
{
    static char name[] = "orders", empty[] = "";

    if (!is_up()) {
        *error = EAGAIN;
        return NSS_STATUS_UNAVAIL;
    }
    if (!matches)
        return NSS_STATUS_NOTFOUND;
    *out = (struct passwd){name, empty, USER_ID, USER_ID, empty, empty, empty};
    return NSS_STATUS_SUCCESS;
}

/* NOLINTBEGIN(readability-non-const-parameter): the C library declares these. */
enum nss_status _nss_directory_getpwnam_r(const char *name, struct passwd *out, char *room,
                                          size_t size, int *error)
{
    (void)room, (void)size; /* the texts are static */
    return answer(strcmp(name, "orders") == 0, out, error);
}

enum nss_status _nss_directory_getpwuid_r(uid_t uid, struct passwd *out, char *room, size_t size,
                                          int *error)
{
    (void)room, (void)size;
    return answer(uid == USER_ID, out, error);
}

enum nss_status _nss_directory_initgroups_dyn(const char *name, gid_t gid, long *count, long *size,
                                              gid_t **groups, long limit, int *error)
{
    (void)gid, (void)limit, (void)error;
    if (!is_up())
        return NSS_STATUS_UNAVAIL;
    if (strcmp(name, "orders") != 0 || *count == *size)
        return NSS_STATUS_NOTFOUND;
    (*groups)[(*count)++] = GROUP_ID;
    return NSS_STATUS_SUCCESS;
}
/* NOLINTEND(readability-non-const-parameter) */
