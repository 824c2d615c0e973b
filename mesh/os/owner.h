/* Root prepares what an unprivileged service then uses: whose the files are that a command makes.
 *
 * Flow:      `server init` and `join` make the state folder by owner_open and act as its owner
 *            while they work in it. So every file has the right owner from birth, and root never
 *            follows a link that the service's account could have laid there.
 * Errors:    struct err.
 * Threads:   start-up only; the ids of all threads change.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/err.h"

#define OWNER_ACCOUNT "weft"

struct owner {
    bool is_other; /* false: whoever runs the command */
    uid_t uid;
    gid_t gid;
};

/* Look up a name or number. If there is no such account, that is an error with `is_asked`, and
 * otherwise leaves *out as it is. */
int owner_find_account(const char *name, bool is_asked, struct owner *out, struct err *err) MUST_USE;

/* Make the state folder `dir` (0700, parents 0755). Its owner: `name` (of --user) or number; else that of
 * a folder that exists; else, when root works in the default folder, the account "weft" if there is
 * one. `is_default`: neither flag nor variable named another folder. */
int owner_open(const char *name, const char *dir, bool is_default, struct owner *out,
               struct err *err) MUST_USE;

/* The owner of a state folder, for root to look at files as the service would. It is not "other"
 * if the folder does not exist, or if the caller is not root. */
struct owner owner_of_folder(const char *dir);
/* The same for the agent's files: the owner of `dir`/agent, or of `dir` while that is absent. */
struct owner owner_of_agent(const char *dir);

int owner_become(const struct owner *o, struct err *err) MUST_USE;
/* With the further groups that systemd gives the account. It asks the name service. */
int owner_become_with_groups(const struct owner *o, struct err *err) MUST_USE;
int owner_drop_root(const struct owner *o, struct err *err) MUST_USE; /* there is no return */
int owner_return(const struct owner *o, struct err *err) MUST_USE; /* to be root again */

/* For a daemon that root runs by hand on the state folder of another account: from now on, what it
 * creates in that account's folders belongs to the account, so that the service still starts. */
void owner_serve(struct owner o);
/* Called for each file or socket that has been created. `fd` is open on it, or -1. */
void owner_hand_over(const char *path, int fd);
