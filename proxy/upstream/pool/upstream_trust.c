/* Applies proxy/worker/trust.h to the connections that carry requests to endpoints. */
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/silence.h"

static const struct io *io_of(const struct upstream *u)
{
    return u->codec ? &u->codec->io : &u->io;
}

bool upstream_is_trusted(struct upstream *u)
{
    struct worker *w = u->worker;
    const struct cluster *now =
        u->view ? snapshot_cluster(w->snap->root, u->view->breaker->name) : NULL;

    return trust_review_server(w, &u->trust, io_carrier(io_of(u))->tls, now);
}

void upstream_review_trust(struct worker *w)
{
    for (struct list_node *at = w->upstreams.next; at != &w->upstreams; at = at->next) {
        struct upstream *u = CONTAINER(at, struct upstream, link);

        if (u->state < UPSTREAM_READY || !trust_is_due(w, &u->trust))
            continue;
        if (!upstream_is_trusted(u))
            io_give_up(io_of(u));
        else if (u->pool && !u->codec->draining && trust_is_ending(w, &u->trust))
            task_wake(&u->task, UPSTREAM_NOTE_TIMER); /* as at the end of its lifetime */
    }
}
