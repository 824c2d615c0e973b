/* The folder of a server's backups: which daily one is due, and the work on those and on
 * latest.backup.
 *
 * Flow:      daily_backup.c reads the folder's state, asks what is due, and runs that on a thread.
 *            The file state.json records the newest daily backup, and latest.json the other. It
 *            does not matter whether they still exist, because the operator's command may have
 *            moved them.
 * Threads:   any. The work blocks until its child processes end.
 * Units:     *_ms wall clock milliseconds.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/hash.h"

#define BACKUP_EVERY_MS   (24ll * 3600 * 1000)
#define BACKUP_PATH_BYTES 4096u
#define BACKUP_NAME_BYTES 320u

/* What a backup must have been made after. */
struct backup_mark {
    /* A hash of its record. A backup with another root or passphrase may be of no use. */
    uint8_t authority[HASH_BYTES];
    int64_t offline_ms; /* older backups have the root's key */
};

/* Where the server stood when a backup began. */
struct backup_point {
    char epoch[64];
    int64_t seq, revision;
    int64_t daily_ms; /* when the last daily backup before it was made */
};

enum backup_kind { BACKUP_DAILY, BACKUP_LATEST };

struct backup_state {
    char file[BACKUP_NAME_BYTES]; /* its name */
    int64_t made_ms;              /* 0: there is none */
    struct backup_mark mark;
    struct backup_point point;
    uint64_t copied_by; /* the sum of the command that has copied it; 0: none has */
};

enum backup_step { BACKUP_NOTHING, BACKUP_MAKE, BACKUP_COPY };

/* An unreadable state is that of an empty folder. */
void backup_folder_read(const char *state_dir, enum backup_kind kind, struct backup_state *out);
enum backup_step backup_folder_due(const struct backup_state *s, const struct backup_mark *mark,
                                   const char *command, int64_t now_ms);
uint64_t backup_command_sum(const char *command); /* never 0 */
bool backup_needs_copy(const struct backup_state *s, const char *command);

struct backup_work {
    char state_dir[BACKUP_PATH_BYTES], config_dir[BACKUP_PATH_BYTES], server[256];
    char *command; /* NULL: none */
    unsigned keep;
    enum backup_kind kind;
    enum backup_step step; /* that is due */
    struct backup_mark mark;
    struct backup_point point;
    int64_t now_ms;
    struct backup_state state; /* before, and then after the work */
    enum backup_step failed;
    struct err err;
};

/* Make the file if that is due, or if it is gone. */
void backup_folder_make(struct backup_work *w);
/* A new latest.backup may be made meanwhile. latest.json then gets the older state again, which
 * costs one more backup after a restart. */
void backup_folder_copy(struct backup_work *w);
