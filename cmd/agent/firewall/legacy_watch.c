#include "cmd/agent/firewall/legacy_watch.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <unistd.h>

#include "cmd/agent/capture/legacy_tables.h"

void legacy_watch_init(struct legacy_watch *w, struct task *t, unsigned note)
{
    *w = (struct legacy_watch){.number = -1};
    watch_init(&w->events, t, -1, note, 0);
}

void legacy_watch_done(struct legacy_watch *w)
{
    watch_close(&w->events);
}

static void listen_if_allowed(struct legacy_watch *w)
{
    int64_t used_ms = w->rested_ms - loop_now_ms(w->events.task->loop);

    watch_want(&w->events, used_ms <= (int64_t)(LEGACY_FUTILE_BURST - 1) * LEGACY_FUTILE_MS, false);
}

void legacy_watch_note_reading(struct legacy_watch *w, bool has_changed)
{
    if (w->has_run && !has_changed)
        w->rested_ms = MAX(w->rested_ms, loop_now_ms(w->events.task->loop)) + LEGACY_FUTILE_MS;
    w->has_run = false;
    listen_if_allowed(w);
}

bool legacy_watch_renew(struct legacy_watch *w, const char *folder)
{
    char path[PATH_MAX];
    int number;

    if (w->events.fd < 0)
        w->events.fd = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
    listen_if_allowed(w);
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
    w->has_run |= has_run;
    return has_run;
}
