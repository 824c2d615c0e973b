/* Notices that the program iptables has run, because the kernel announces no change of the legacy
 * tables. It watches the lock file, or its folder if this user may not read the file.
 *
 * Not seen:  programs that take no lock, or have another folder /run, as in a container.
 * Threads:   one.
 */
#pragma once

#include "mesh/os/loop.h"

struct legacy_watch {
    struct watch events; /* of inotify */
    int number;          /* of its one watch; -1: none */
};

void legacy_watch_init(struct legacy_watch *w, struct task *t, unsigned note);
void legacy_watch_done(struct legacy_watch *w);
/* Begins to watch in `folder`, or follows a lock file that is new. Returns false if it cannot. */
bool legacy_watch_renew(struct legacy_watch *w, const char *folder);
/* Takes the events. Returns true if iptables may have run. */
bool legacy_watch_take(struct legacy_watch *w);
