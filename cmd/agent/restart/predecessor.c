#include "cmd/agent/restart/predecessor.h"

#include <sys/socket.h>

#include "cmd/agent/restart/successor.h"
#include "mesh/os/unix_socket.h"
#include "proxy/worker/activity.h"

#define VERSION_MS 30000

static void on_version(void *owner, void *data, const struct err *failure)
{
    struct predecessor *p = owner;
    struct str text = failure ? STR_NONE : str_from(data), name, release;

    p->asking = NULL;
    if (str_cut(&text, ' ', &name) && str_next(&text, ' ', &release))
        str_fit(p->release, sizeof(p->release), str_trim(release));
}

void predecessor_init(struct predecessor *p, struct loop *l, int fd)
{
    struct ucred who;
    struct err ignored;

    predecessor_done(p);
    if (unix_peer(fd, &who, &ignored) || who.pid <= 1)
        return;
    p->pid = who.pid;
    p->asking = successor_ask_version(l, fd, VERSION_MS, on_version, p);
}

void predecessor_done(struct predecessor *p)
{
    offload_cancel(p->asking);
    *p = (struct predecessor){0};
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
