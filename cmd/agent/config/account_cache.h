/* The ids of the users and groups that agent.ini and services.d name, in this process.
 *
 * A directory such as LDAP is often unreachable when the agent starts, because the agent starts
 * before it, and may be slow at any time. So every look-up runs on a thread, and the last answer
 * stands while there is no new one. Answers for names that are not in /etc/passwd and /etc/group
 * are saved in the state folder, and so survive a reboot.
 *
 * Errors:    ERR_MISSING if there is no such name. ERR_IO if the directory does not answer and has
 *            never answered for this name; the look-up goes on, and a later call gets its result.
 * Threads:   the control thread.
 * Limits:    a call waits ACCOUNT_WAIT_MS for a name that has an id. For another it waits
 *            ACCOUNT_FIRST_WAIT_MS, or ACCOUNT_RELOAD_WAIT_MS after account_cache_serve(). While
 *            the directory is late, calls do not wait.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define ACCOUNT_FIRST_WAIT_MS  5000
#define ACCOUNT_RELOAD_WAIT_MS 1500
#define ACCOUNT_WAIT_MS        250

/* Load the answers that are saved in this folder. Only the first call has an effect. */
void account_cache_open(const char *state_dir);
/* The agent's loop is about to run, so later calls must not keep it waiting. With `saves`, new
 * answers are saved. */
void account_cache_serve(bool saves);

/* `name` may be a number, which needs no account. */
int account_cache_user(struct str name, uint32_t *uid, struct err *err) MUST_USE;
int account_cache_group(struct str name, uint32_t *gid, struct err *err) MUST_USE;
/* The same without any wait: the look-up that it starts serves the next call. A user who has an id
 * is looked up at every twelfth call. */
int account_cache_poll_user(struct str name, uint32_t *uid, struct err *err) MUST_USE;
