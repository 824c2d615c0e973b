#include "proxy/http/mirror.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/http/call.h"
#include "proxy/http/exchange.h"

#define SHARE_ALL 1000000u

static void start(struct exchange *x, const struct cluster *cluster)
{
    struct http_head head = x->request;
    struct call_options o = {
        .snap = x->snap,
        .cluster = cluster,
        .head = &head,
        .body = &x->replay, /* what was buffered for a filter */
        .has_more = true,
        .timeout_ms = x->route->timeout_ms > 0 ? x->route->timeout_ms : LIMIT_MIRROR_MS,
        .protocol = exchange_protocol(x, cluster),
        .host = http_host_name(x->request.authority),
        .identity = x->info.listener->identity,
        .original = client_destination(x->client),
        .caller = x->client,
    };
    struct proxy_call *c;

    if (mirrors_of(x->worker)->count >= LIMIT_MIRRORS)
        return;
    c = call_open(x->worker, &o);
    if (c)
        list_push(&x->mirrors, &c->feed);
}

void mirrors_start(struct exchange *x)
{
    for (size_t i = 0; i < x->route->mirror_count && x->request.framing != HTTP_BODY_TUNNEL; i++) {
        const struct route_mirror *r = &x->route->mirrors[i];
        const struct cluster *c = snapshot_cluster(x->snap->root, r->cluster);

        if (c && worker_random(x->worker) % SHARE_ALL < r->share)
            start(x, c);
    }
}

void mirrors_feed(struct exchange *x, size_t n)
{
    struct list_node *at = x->mirrors.next;

    while (at != &x->mirrors) {
        struct proxy_call *c = CONTAINER(at, struct proxy_call, feed);

        at = at->next;
        (void)call_feed(c, &x->down->in, n); /* a mirror that falls behind ends */
    }
}

void mirrors_finish(struct exchange *x)
{
    while (!list_is_empty(&x->mirrors))
        call_finish(CONTAINER(x->mirrors.next, struct proxy_call, feed));
}

void mirrors_abandon(struct exchange *x)
{
    while (!list_is_empty(&x->mirrors))
        call_close(CONTAINER(x->mirrors.next, struct proxy_call, feed));
}

void mirrors_init(struct worker *w)
{
    w->slots[SLOT_MIRRORS] = MEM_NEW(struct mirrors);
    list_init(&mirrors_of(w)->calls);
}

void mirrors_close_all(struct worker *w)
{
    while (!list_is_empty(&mirrors_of(w)->calls))
        call_close(CONTAINER(mirrors_of(w)->calls.next, struct proxy_call, link));
}

void mirrors_done(struct worker *w)
{
    mem_free(mirrors_of(w));
}
