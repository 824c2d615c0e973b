/* Which HTTP/2 connection to another agent a request takes.
 *
 * The requests of all clients share one while its path is short and clean. Otherwise each client
 * connection gets one for itself, as it would have without the mesh, until the pool has APART_MAX.
 */
#include "proxy/upstream/upstream_parts.h"

#define APART_MAX 16u

static size_t load_of(const struct upstream *u)
{
    return u->waiting + (u->codec ? u->codec->streams : 0);
}

static bool serves_others(const struct upstream *u, const struct addr *client)
{
    return load_of(u) > 0 && (u->clients.are_several || !addr_eq(&u->clients.last, client));
}

void apart_note_client(struct upstream *u, const struct addr *client)
{
    u->clients.are_several = serves_others(u, client);
    u->clients.last = *client;
}

/* Further connections would use up what a rule allows. */
static bool may_keep_apart(const struct upstream_target *t)
{
    return t->protocol == UPSTREAM_HTTP2 && t->endpoint && t->endpoint->is_mesh &&
           !t->endpoint->is_local && t->cluster->limits.connections == 0;
}

static bool is_sharing_paused(struct upstream *u)
{
    int64_t now_ms = loop_now_ms(u->worker->loop);

    if (u->state != UPSTREAM_CONNECT && now_ms - u->clients.sampled_ms >= PATH_SAMPLE_MS) {
        struct path_sample sample = path_read(u->codec ? &u->codec->io : &u->io);

        u->clients.sampled_ms = now_ms;
        if (path_judge(&u->clients.path, &sample) != PATH_CLEAN)
            sharing_pause(&u->pool->sharing, now_ms);
    }
    return sharing_is_paused(&u->pool->sharing, now_ms);
}

struct upstream *apart_take(struct pool *p, const struct upstream_target *t, bool ready)
{
    struct upstream *least = pool_take(p, ready);

    if (!least || !may_keep_apart(t) || !serves_others(least, &t->source) ||
        !is_sharing_paused(least))
        return least;
    for (struct list_node *at = p->idle.prev; at != &p->idle; at = at->prev) {
        struct upstream *u = CONTAINER(at, struct upstream, idle_link);

        if ((u->state == UPSTREAM_READY) != ready || !upstream_has_room(u))
            continue;
        if (!serves_others(u, &t->source))
            return u;
        if (load_of(u) < load_of(least))
            least = u;
    }
    return p->count < APART_MAX ? NULL : least;
}
