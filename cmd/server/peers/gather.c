/* A question to all servers: one call to each, and their answers together. */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/mem.h"

struct gathering;

struct slot {
    struct gathering *gathering;
    struct peer_call *call; /* NULL once it is over */
    struct peer_answer *answer;
};

struct gathering {
    struct peer_call handle;
    struct task task;
    struct reap reap;
    struct arena arena;
    struct slot *slots;
    struct peer_answer *answers;
    size_t count, open;
    peers_done_fn *done;
    void *arg;
};

static void reap_gathering(struct reap *reap)
{
    struct gathering *g = CONTAINER(reap, struct gathering, reap);

    arena_done(&g->arena);
    mem_free(g);
}

static void cancel(struct peer_call *handle)
{
    struct gathering *g = CONTAINER(handle, struct gathering, handle);

    for (size_t i = 0; i < g->count; i++)
        peers_cancel(g->slots[i].call);
    list_remove(&g->handle.link);
    loop_reap(g->task.loop, &g->reap, reap_gathering);
    task_forget(&g->task);
}

static void finish(struct task *t, unsigned notes)
{
    struct gathering *g = CONTAINER(t, struct gathering, task);

    (void)notes;
    cancel(&g->handle);
    if (g->done)
        g->done(g->arg, g->answers, g->count);
}

static void on_answer(void *arg, const struct peer_answer *answer)
{
    struct slot *slot = arg;
    struct gathering *g = slot->gathering;

    slot->call = NULL;
    *slot->answer = *answer;
    slot->answer->server = arena_str(&g->arena, answer->server);
    slot->answer->name = arena_str(&g->arena, answer->name);
    slot->answer->body = arena_str(&g->arena, answer->body);
    if (answer->err) {
        struct err *err = ARENA_NEW(&g->arena, struct err);

        *err = *answer->err;
        slot->answer->err = err;
    }
    if (--g->open == 0)
        task_wake(&g->task, 1);
}

struct peer_call *peers_ask_all(struct peers *p, const struct peer_question *q, peers_done_fn *done,
                                void *arg)
{
    struct gathering *g = MEM_NEW(struct gathering);
    size_t first = q->skips_self ? 1 : 0;

    g->handle.cancel = cancel;
    list_push(&p->gatherings, &g->handle.link);
    task_init(&g->task, p->server->loop, finish);
    arena_init(&g->arena);
    g->done = done;
    g->arg = arg;
    g->count = g->open = peers_count(p) - first;
    g->slots = ARENA_ARRAY(&g->arena, g->count + 1, struct slot);
    g->answers = ARENA_ARRAY(&g->arena, g->count + 1, struct peer_answer);
    for (size_t i = 0; i < g->count; i++) {
        g->slots[i] = (struct slot){.gathering = g, .answer = &g->answers[i]};
        g->slots[i].call = peers_call(p, peers_at(p, first + i)->id, q, on_answer, &g->slots[i]);
    }
    if (g->count == 0)
        task_wake(&g->task, 1);
    return done ? &g->handle : NULL;
}
