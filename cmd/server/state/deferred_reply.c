#include "cmd/server/state/deferred_reply.h"

#include "cmd/server/state/reply.h"
#include "mesh/base/mem.h"
#include "pki/key.h"
#include "store/store.h"

struct deferred {
    struct store *store;
    struct serve_request *r;
    struct store_receipt receipt;
    struct arena arena;
    struct http_head head;
    struct buf body; /* it may hold a secret */
};

static void deferred_free(struct deferred *d)
{
    store_receipt_cancel(&d->receipt);
    key_wipe(d->body.p, d->body.cap);
    buf_done(&d->body);
    arena_done(&d->arena);
    mem_free(d);
}

static void on_gone(struct serve_request *r)
{
    deferred_free(r->user);
}

static void respond(struct store_receipt *receipt, const struct err *err)
{
    struct deferred *d = CONTAINER(receipt, struct deferred, receipt);

    d->r->on_gone = NULL;
    if (err) {
        reply_err(d->r, err);
    } else {
        for (size_t i = 0; i < d->head.count; i++)
            serve_header(d->r, arena_str(&d->arena, d->head.fields[i].name).p,
                         d->head.fields[i].value);
        serve_answer(d->r, d->head.status, NULL, buf_str(&d->body));
    }
    deferred_free(d);
}

static void hold(void *arg, const struct http_head *head, struct str body)
{
    struct deferred *d = arg;

    d->head.status = head->status;
    for (size_t i = 0; i < head->count; i++)
        http_add(&d->head, head->fields[i].name, head->fields[i].value);
    buf_add(&d->body, body);
    d->r->user = d;
    d->r->on_gone = on_gone;
    if (store_confirm(d->store, &d->receipt, respond))
        respond(&d->receipt, NULL);
}

struct serve_request *deferred_reply(const struct server_state *s, struct serve_request *r)
{
    struct serve_request *stand_in;
    struct arena *unused;
    struct deferred *d;

    if (!store_is_shared(s->store))
        return r;
    d = MEM_NEW(struct deferred);
    d->store = s->store;
    d->r = r;
    arena_init(&d->arena);
    http_head_init(&d->head, &d->arena, false);
    buf_init(&d->body, SIZE_MAX);
    stand_in = serve_relayed_new(s->loop, hold, d, &unused);
    *stand_in = *r;
    return stand_in;
}
