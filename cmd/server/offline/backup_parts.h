/* What `weft backup` and `weft restore` share: the contents of a backup, which are the database,
 * the certificate authority and server.ini.
 *
 * The state folder belongs to the service's account: the commands switch to that account, so that
 * root follows no link in it (mesh/os/owner.h).
 */
#pragma once

#include "cmd/server/state/settings.h"
#include "store/store.h"

/* Limit (Servers): Files in the folder of the authority. If exceeded: The backup fails. */
#define FILES_MAX 64u
#define INI       "server.ini" /* names within a backup */
#define MADE      "made"
#define CA_PREFIX SERVER_CA "/"

struct backup_files {
    struct store_file list[FILES_MAX + 3];
    size_t count;
};

struct str backup_time_name(struct arena *a);
const struct store_file *backup_find_file(const struct backup_files *f, const char *name);
int backup_add_file(struct backup_files *f, const char *path, struct str name, struct arena *a,
                    struct err *err) MUST_USE;
int64_t backup_revision(struct store_image *image, struct arena *a); /* of its documents */
/* Database, authority and store.key of a state folder. */
struct store_image *backup_read_state(const char *dir, bool shared, struct backup_files *f,
                                      struct arena *a, struct err *err);

/* SQLite needs a file, so a backup passes between it and a pipe through a private folder of
 * $TMPDIR. Returns the path of a file in it, which does not exist yet, or NULL. */
const char *backup_scratch_open(struct arena *a, struct err *err);
void backup_scratch_close(const char *path); /* NULL is fine */
int backup_copy(int from, int to, struct err *err) MUST_USE;
