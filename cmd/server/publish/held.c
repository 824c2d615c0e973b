#include "cmd/server/publish/held.h"

#include "cmd/server/publish/publish.h"
#include "mesh/catalog/catalog.h"
#include "proxy/wire/io.h"

void held_done(struct held *h)
{
    view_done(&h->view);
    h->sum[0] = 0;
}

const char *held_sum(struct held *h)
{
    struct resource_sum sum;

    if (!h->sum[0]) {
        view_sum(&h->view, &sum);
        resource_sum_print(&sum, h->sum);
    }
    return h->sum;
}

static void send_frames(void *io, struct str frames)
{
    (void)io_write_str(io, frames); /* a dead io is seen by the next read */
}

bool held_update(struct held *h, struct publish *p, const struct viewer *v, struct io *io)
{
    struct view_change change;

    h->sum[0] = 0;
    catalog_share_view(publish_catalog(p), v, publish_views(p), &h->view, io ? &change : NULL);
    return io && view_send_changes(&change, &h->view, send_frames, io);
}
