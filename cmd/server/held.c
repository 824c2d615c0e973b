#include "cmd/server/held.h"

#include <stdio.h>

#include "cmd/frame.h"
#include "cmd/server/server.h"
#include "mesh/base/limits.h"
#include "mesh/base/log.h"
#include "mesh/catalog/catalog.h"

#define CHANGES_BYTES (1u << 20)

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

/* ---- differences ---- */

struct changes {
    struct io *io;
    const char *host;
    struct buf text; /* of the message being filled */
    size_t items;    /* in it */
    bool any;
};

static void begin(struct changes *c)
{
    buf_clear(&c->text);
    buf_adds(&c->text, "{\"type\":\"changes\",\"items\":[");
    c->items = 0;
}

static void end(struct changes *c)
{
    if (c->items == 0)
        return;
    buf_adds(&c->text, "]}");
    if (!frame_send(c->io, &c->text))
        log_error("a message is too long, the agent does not get it host=%s", c->host);
    begin(c);
}

static void add(void *arg, struct str key, const struct resource *one)
{
    struct changes *c = arg;
    struct str json = one ? (struct str){one->json, one->n} : STR("null");

    if (c->text.n + json.n > CHANGES_BYTES)
        end(c);
    buf_adds(&c->text, c->items++ ? ",{\"key\":" : "{\"key\":");
    buf_json(&c->text, key);
    buf_adds(&c->text, ",\"value\":");
    buf_add(&c->text, json);
    buf_addc(&c->text, '}');
    c->any = true;
}

bool held_send(const struct held *from, const struct held *to, struct io *io, const char *host)
{
    struct changes c = {.io = io, .host = host};

    buf_init(&c.text, LIMIT_SYNC_FRAME_BYTES);
    begin(&c);
    view_compare(&from->view, &to->view, add, &c);
    end(&c);
    buf_done(&c.text);
    return c.any;
}
