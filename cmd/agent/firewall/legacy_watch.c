#include "cmd/agent/firewall/legacy_watch.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <unistd.h>

#include "cmd/agent/capture/legacy_tables.h"

void legacy_watch_init(struct legacy_watch *w, struct task *t, unsigned note)
{
    watch_init(&w->events, t, -1, note, 0);
    w->number = -1;
}

void legacy_watch_done(struct legacy_watch *w)
{
    watch_close(&w->events);
}

bool legacy_watch_renew(struct legacy_watch *w, const char *folder)
{
    char path[PATH_MAX];
    int number;

    if (w->events.fd < 0)
        w->events.fd = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
    watch_want(&w->events, true, false);
    (void)snprintf(path, sizeof(path), "%s/" LEGACY_LOCK, folder);
    number = inotify_add_watch(w->events.fd, path, IN_CLOSE);
    if (number < 0)
        number = inotify_add_watch(w->events.fd, folder, IN_CLOSE | IN_ONLYDIR);
    if (w->number >= 0 && w->number != number)
        (void)inotify_rm_watch(w->events.fd, w->number); /* it may have gone with its file */
    w->number = number;
    return number >= 0;
}

bool legacy_watch_take(struct legacy_watch *w)
{
    _Alignas(struct inotify_event) char room[4096];
    bool has_run = false;
    ssize_t n;

    while ((n = read(w->events.fd, room, sizeof(room))) > 0) {
        for (size_t at = 0; at < (size_t)n;) {
            const struct inotify_event *e = (const void *)(room + at);

            if (!(e->mask & IN_ISDIR))
                has_run |= e->len == 0 || strcmp(e->name, LEGACY_LOCK) == 0;
            at += sizeof(*e) + e->len;
        }
    }
    return has_run;
}
