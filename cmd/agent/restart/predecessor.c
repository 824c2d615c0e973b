#include "cmd/agent/restart/predecessor.h"

#include <sys/socket.h>

#include "mesh/os/unix_socket.h"
#include "proxy/worker/activity.h"

void predecessor_init(struct predecessor *p, int fd)
{
    struct ucred who;
    struct err ignored;

    *p = (struct predecessor){0};
    if (unix_peer(fd, &who, &ignored) == 0 && who.pid > 1)
        p->pid = who.pid;
}

void predecessor_read_release(struct predecessor *p, struct str text)
{
    str_fit(p->release, sizeof(p->release), text);
}

unsigned predecessor_activity(struct predecessor *p, int64_t now_ms)
{
    if (p->has_replied)
        return p->activity;
    if (p->reply_due_ms == 0)
        p->reply_due_ms = now_ms + PREDECESSOR_REPLY_MS;
    return now_ms < p->reply_due_ms ? ACTIVITY_ANY : 0;
}

void predecessor_read_activity(struct predecessor *p, struct str text)
{
    uint64_t bits;

    if (!str_uint(text, 0, UINT32_MAX, &bits))
        return;
    p->has_replied = true;
    p->activity = (unsigned)bits & ACTIVITY_ANY;
}
