/* Responses that list every host. They are written in slices, so that other requests are answered meanwhile. */
#include "cmd/server/api.h"
#include "cmd/server/envoys.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "store/registry.h"

#define SLICE_HOSTS 250u

struct host_list {
    struct api_call call;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct str *ids; /* of the hosts that were members at the start */
    size_t count, next;
    struct host_totals totals;
    struct buf out;
    host_list_end_fn *end;
};

static void reaped(struct reap *r)
{
    struct host_list *l = CONTAINER(r, struct host_list, reap);

    arena_done(&l->call.arena);
    buf_done(&l->out);
    mem_free(l);
}

static void release(struct serve_request *r)
{
    struct host_list *l = r->user;

    r->on_gone = NULL;
    timer_stop(&l->timer);
    task_forget(&l->task);
    loop_reap(l->call.server->loop, &l->reap, reaped);
}

static void write_slice(struct task *t, unsigned notes)
{
    struct host_list *l = CONTAINER(t, struct host_list, task);
    struct server *s = l->call.server;

    (void)notes; /* the timer's alone */
    for (size_t end = MIN(l->next + SLICE_HOSTS, l->count); l->next < end; l->next++) {
        const struct registry_host *h = registry_host(s->registry, l->ids[l->next]);

        if (!h) /* removed meanwhile */
            continue;
        buf_adds(&l->out, l->totals.hosts++ ? "," : "");
        api_write_host(&l->call, &l->out, h);
        l->totals.away += h->state == REGISTRY_ACTIVE && !session_of(s, h->id) && !envoy_of(s->envoys, h->id);
    }
    if (l->next < l->count) {
        timer_in(&l->timer, 0);
        return;
    }
    buf_addc(&l->out, ']');
    if (l->end)
        l->end(s, &l->totals, &l->out);
    buf_addc(&l->out, '}');
    release(l->call.r);
    reply_json(l->call.r, 200, &l->out);
}

void api_answer_hosts(struct api_call *c, struct str head, host_list_end_fn *end)
{
    struct host_list *l = MEM_NEW(struct host_list);
    const struct registry_host *h;

    l->call = (struct api_call){.server = c->server, .r = c->r};
    l->end = end;
    arena_init(&l->call.arena);
    l->ids = ARENA_ARRAY(&l->call.arena, registry_host_count(c->server->registry) + 1, struct str);
    for (size_t i = 0; (h = registry_host_each(c->server->registry, &i));)
        l->ids[l->count++] = arena_str(&l->call.arena, h->id);
    buf_init(&l->out, LIMIT_APPLY_BYTES);
    buf_add(&l->out, head);
    task_init(&l->task, c->server->loop, write_slice);
    timer_init(&l->timer, &l->task, 1);
    c->r->user = l;
    c->r->on_gone = release;
    write_slice(&l->task, 0);
}

void api_list_hosts(struct api_call *c)
{
    struct buf head;

    buf_init(&head, 256);
    api_list_begin(c, &head);
    api_answer_hosts(c, buf_str(&head), NULL);
    buf_done(&head);
}
