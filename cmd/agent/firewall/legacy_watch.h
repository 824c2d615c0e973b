/* Notices that the program iptables has run, because the kernel announces no change of the legacy
 * tables. It watches the lock file, or its folder if this user may not read the file.
 *
 * Not seen:  programs that take no lock, or have another folder /run, as in a container.
 * Limits:    a run may only list the rules, or concern another network namespace. After
 *            LEGACY_FUTILE_BURST such runs, it listens only once in LEGACY_FUTILE_MS.
 * Threads:   one.
 */
#pragma once

#include "mesh/os/loop.h"

#define LEGACY_FUTILE_BURST 5
#define LEGACY_FUTILE_MS    30000

struct legacy_watch {
    struct watch events; /* of inotify */
    int number;          /* of its one watch; -1: none */
    bool has_run;        /* since the last legacy_watch_note_reading */
    int64_t rested_ms;   /* when the allowance of futile runs is full again */
};

void legacy_watch_init(struct legacy_watch *w, struct task *t, unsigned note);
void legacy_watch_done(struct legacy_watch *w);
/* Begins or resumes to watch in `folder`, and follows a lock file that is new. Returns false if it
 * cannot. */
bool legacy_watch_renew(struct legacy_watch *w, const char *folder);
/* Takes the events. Returns true if iptables may have run. */
bool legacy_watch_take(struct legacy_watch *w);
/* Notes whether the rules have turned out to be changed. */
void legacy_watch_note_reading(struct legacy_watch *w, bool has_changed);
