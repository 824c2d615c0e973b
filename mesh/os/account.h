/* Users and groups.
 *
 * The account_find_* calls ask the name service (nsswitch.conf), which may be a directory that is
 * down, or is reached through the mesh. They can block for minutes, so a daemon calls them by
 * mesh/os/offload.h. The account_local_* calls read only /etc/passwd and /etc/group.
 *
 * Errors:    ERR_MISSING if the answer is that there is none, ERR_IO if there is no answer.
 * Threads:   any.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define ACCOUNT_NAME_MAX 256u /* bytes with the NUL; LOGIN_NAME_MAX */

struct account {
    uint32_t uid, gid;
    char name[ACCOUNT_NAME_MAX];
};

/* A list of user ids or group ids. */
struct account_ids {
    uint32_t *items; /* from mem_alloc; the caller frees it */
    size_t count;
};

int account_find_user(const char *name, struct account *out, struct err *err) MUST_USE;
int account_find_uid(uint32_t uid, struct account *out, struct err *err) MUST_USE;
int account_find_group(const char *name, uint32_t *gid, struct err *err) MUST_USE;
/* All groups of the user, however many. The C library leaves out those of a directory that fails,
 * and does not report it. */
struct account_ids account_find_groups(const struct account *user);

/* Does nsswitch.conf name another source after a directory, as in "files sss systemd"? The C
 * library reports only the last source's result, so ERR_MISSING may then mean that the directory is
 * down. `database` is "passwd" or "group". */
bool account_hides_failures(const char *database);

int account_local_user(const char *name, struct account *out, struct err *err) MUST_USE;
int account_local_uid(uint32_t uid, struct account *out, struct err *err) MUST_USE;
int account_local_group(const char *name, uint32_t *gid, struct err *err) MUST_USE;
/* The ids of all users in /etc/passwd; none if it cannot be read. */
struct account_ids account_local_uids(void);

#define ACCOUNT_SETTINGS      "/etc/login.defs"
#define ACCOUNT_DYNAMIC_FIRST 61184u
#define ACCOUNT_DYNAMIC_LAST  65519u
#define ACCOUNT_NOBODY        65534u

/* The first user id above those of system accounts, by the text of ACCOUNT_SETTINGS. */
uint32_t account_first_person(struct str settings);
uint32_t account_read_first_person(void); /* from that file */
/* Is it a person's id? Those of directories and the subordinate ones of rootless containers are;
 * nobody and systemd's dynamic users are not. Source: login.defs(5), systemd's UIDS-GIDS.md. */
bool account_is_person(uint32_t uid, uint32_t first_person);

bool account_ids_has(const struct account_ids *ids, uint32_t id);
