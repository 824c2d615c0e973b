#include "cmd/server/publish/held.h"

#include <stdio.h>

#include "cmd/server/publish/publish.h"
#include "mesh/catalog/catalog.h"
#include "proxy/wire/io.h"

void held_init(struct held *h)
{
    view_init(&h->view);
    h->digest[0] = 0;
}

void held_done(struct held *h)
{
    view_done(&h->view);
}

void held_make(struct held *h, struct publish *p, const struct viewer *v)
{
    catalog_share_view(publish_catalog(p), v, publish_views(p), &h->view);
}

const char *held_digest(struct held *h, bool by_sum)
{
    struct resource_sum sum;
    struct buf b;

    if (h->digest[0])
        return h->digest;
    if (by_sum) {
        view_sum(&h->view, &sum);
        resource_sum_print(&sum, h->digest);
        return h->digest;
    }
    buf_init(&b, sizeof(h->digest));
    view_digest(&h->view, &b);
    (void)snprintf(h->digest, sizeof(h->digest), "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
    return h->digest;
}

static void send_frames(void *io, struct str frames)
{
    (void)io_write_str(io, frames); /* a dead io is seen by the next read */
}

bool held_send(const struct held *from, const struct held *to, bool compresses, struct io *io)
{
    return view_send_changes(&from->view, &to->view, compresses, send_frames, io);
}
