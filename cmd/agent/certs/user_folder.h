/* Folders in which the agent keeps credentials for the run_as user of a service:
 *
 *     PARENT/NAMESPACE.NAME/FILE
 *
 * Access:    an ACL lets that user read the files, because the agent may not change their owner.
 * Ownership: the folders belong to the agent, and are in /run, which every user can reach. A
 *            container may have one mounted, so the agent deletes only files, and never a folder.
 * Errors:    for people.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/schema/model.h"

/* The path of `name` beside the agent's socket. */
const char *user_folder_beside(const char *socket, const char *name, struct arena *a);
const char *user_folder_path(const char *parent, const struct local_service *s, struct arena *a);
/* Has the service a run_as user whose number is known? */
bool user_folder_has_user(const struct local_service *s);

/* Make the folder and its parent, and give it to the user. If it was another user's, its files are
 * deleted first. */
int user_folder_open(const char *parent, const char *path, uint32_t user, struct err *err) MUST_USE;
/* Replace a file in a folder that is open. */
int user_folder_write(const char *file, struct str text, struct err *err) MUST_USE;

typedef bool user_folder_keep_fn(void *arg, const char *file);
/* Delete the files of a folder, except those whose path `keep` accepts. It may be NULL. */
void user_folder_clear(const char *path, user_folder_keep_fn *keep, void *arg);

/* Clear all folders but those that an accepted service `wants`, and whose user may exist. */
void user_folders_prune(const char *parent, const struct self *self,
                        bool (*wants)(const struct local_service *s));
