/* A call where it arrives: its route runs, and the answer goes to whoever brought it. */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/mem.h"

struct request {
    struct peer_request public;
    struct requester *who; /* NULL once it is over */
    struct loop *loop;
    struct arena arena;
    struct reap reap;
};

static void reap_request(struct reap *reap)
{
    struct request *q = CONTAINER(reap, struct request, reap);

    arena_done(&q->arena);
    mem_free(q);
}

static void release(struct request *q)
{
    q->who->request = NULL;
    q->who = NULL;
    loop_reap(q->loop, &q->reap, reap_request);
}

static void finish(struct peer_request *r, const struct err *err, struct str body)
{
    struct request *q = CONTAINER(r, struct request, public);
    struct requester *who = q->who;

    if (!who)
        return;
    release(q);
    who->on_answer(who, err, body);
}

void peer_answer(struct peer_request *r, struct str body)
{
    struct err err;

    if (body.n <= PEERS_BODY_BYTES) {
        finish(r, NULL, body);
        return;
    }
    (void)err_set(&err, ERR_UNKNOWN, "the answer is too large to pass between servers");
    finish(r, &err, STR_NONE);
}

void peer_refuse(struct peer_request *r, const struct err *err)
{
    finish(r, err, STR_NONE);
}

void request_abandon(struct requester *who)
{
    struct request *q = who->request;

    if (!q)
        return;
    release(q);
    if (q->public.on_gone)
        q->public.on_gone(&q->public);
}

static const struct peer_route *find_route(const struct peers *p, struct str name)
{
    for (struct list_node *n = p->routes.next; n != &p->routes; n = n->next) {
        const struct peer_route *route = CONTAINER(n, struct peer_route, link);

        if (str_eq(name, str_from(route->name)))
            return route;
    }
    return NULL;
}

void request_run(struct peers *p, struct requester *who, struct str from, struct str name,
                 struct str body)
{
    const struct peer_route *route = find_route(p, name);
    struct request *q;
    struct err err;

    if (!route || (route->needs_writer && !store_is_writer(p->server->store))) {
        if (route)
            (void)err_set(&err, ERR_NOT_WRITER, "server %s is not the writer", p->server->name);
        else
            (void)err_set(&err, ERR_IO, "server %s of version %s does not know the call \"%.*s\"",
                          p->server->name, WEFT_VERSION, STR_ARG(name));
        who->on_answer(who, &err, STR_NONE);
        return;
    }
    q = MEM_NEW(struct request);
    q->who = who;
    q->loop = p->server->loop;
    arena_init(&q->arena);
    q->public = (struct peer_request){.from = arena_str(&q->arena, from),
                                      .body = arena_str(&q->arena, body),
                                      .owner = route->owner};
    who->request = q;
    route->run(&q->public);
}

void peers_add_route(struct peers *p, struct peer_route *route)
{
    list_push(&p->routes, &route->link);
}

void peers_remove_route(struct peer_route *route)
{
    if (route->link.next)
        list_remove(&route->link);
}
