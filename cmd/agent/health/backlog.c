#include "cmd/agent/health/backlog.h"

#include <sys/socket.h>

#include "mesh/base/str.h"
#include "mesh/os/half_open.h"
#include "mesh/os/local_address.h"
#include "mesh/os/sockdiag.h"
#include "mesh/os/sockdiag_queue.h"

/* Checks before a connection is completed: an eighth of the backlog, within these bounds. */
#define STALLED_CHECKS_MIN 2u
#define STALLED_CHECKS_MAX 10u

static struct addr source_of(int fd)
{
    struct sockaddr_storage raw = {0};
    socklen_t size = sizeof(raw);
    struct addr from;

    if (getsockname(fd, (struct sockaddr *)&raw, &size) ||
        !addr_from_sockaddr((struct sockaddr *)&raw, &from))
        return (struct addr){0};
    return from;
}

/* Returns an empty queue if there is none to see. */
static struct sockdiag_queue read_queue(struct sockdiag *d, const struct addr *at,
                                        uint16_t from_port)
{
    struct sockdiag_queue q;
    struct err ignored;

    if (sockdiag_read_queue(d, at, from_port, &q, &ignored) <= 0 ||
        (q.waiting > 0 && !local_address_exists(at)))
        return (struct sockdiag_queue){0};
    return q;
}

static bool is_still_waiting(struct sockdiag *d, const struct backlog *b)
{
    struct sockdiag_socket s;
    struct err ignored;

    return sockdiag_find(d, &b->to, &b->from, 0, &s, &ignored) > 0 && s.inode == 0 &&
           (s.state == TCP_ESTABLISHED || s.state == TCP_CLOSE_WAIT);
}

/* With SO_REUSEPORT, each check reads another listener's queue. */
static bool has_stalled(struct backlog *b, const struct sockdiag_queue *q)
{
    if (q->inode == b->listener && q->waiting < b->waiting)
        *b = (struct backlog){0};
    if (q->waiting == 0)
        return false;
    b->listener = q->inode;
    b->waiting = q->waiting;
    return ++b->stalled_checks >= MIN(MAX(q->backlog / 8, STALLED_CHECKS_MIN), STALLED_CHECKS_MAX);
}

bool backlog_has_room(struct backlog *b, int fd, const struct addr *to)
{
    const struct addr from = source_of(fd);
    struct sockdiag d = {0};
    const struct sockdiag_queue q = read_queue(&d, to, from.port);

    if (b->from.family && !is_still_waiting(&d, b))
        *b = (struct backlog){0};
    sockdiag_close(&d);
    if (b->from.family) {
        half_open_abort(fd);
        return q.waiting + b->checks_behind++ <= q.backlog || q.waiting == 0;
    }
    if (has_stalled(b, &q)) {
        *b = (struct backlog){.from = from, .to = *to};
        half_open_complete(fd);
    } else {
        half_open_abort(fd);
    }
    return true;
}
