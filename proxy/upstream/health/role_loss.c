#include "proxy/upstream/health/role_loss.h"

#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/health/gone.h"
#include "proxy/wire/silence.h"

void role_loss_suspect(struct cluster_view *v, struct cluster_table *t,
                       const struct endpoint_set *next, int64_t now_ms)
{
    bool has_new_holder = false;

    if (!v->set || !next->has_roles)
        return;
    for (size_t i = 0; i < next->count; i++)
        has_new_holder |= !endpoint_set_has(v->set, &next->endpoints[i].addr);
    for (size_t i = 0; i < v->set->count; i++) {
        const struct endpoint *e = &v->set->endpoints[i];
        struct endpoint now;

        if (!e->is_local && e->addr.port && endpoint_set_find(next, &e->addr, &now) &&
            (has_new_holder || (now.is_last_resort && !e->is_last_resort)))
            unreachable_suspect(t, v->blocks[i], now_ms);
    }
}

/* An instance that is drained is no endpoint, and keeps its connections until the deadline. */
static enum role_verdict judge_host(const struct cluster_view *v, const struct addr *endpoint,
                                    int64_t now_ms)
{
    for (size_t i = 0; i < v->set->count; i++) {
        const struct endpoint_block *b = v->blocks[i];

        if (!addr_eq(&b->addr, endpoint))
            continue;
        if (RELAXED_GET(b->reach.has_failed_probe))
            return ROLE_LOST;
        return endpoint_reported(b, CAUSES_UNREACHABLE, now_ms) ? ROLE_IN_DOUBT : ROLE_KEPT;
    }
    return ROLE_KEPT;
}

enum role_verdict role_loss_judge(const struct cluster_view *v, const struct addr *endpoint,
                                  const struct io *io, int64_t now_ms)
{
    if (!v->set || !v->set->has_roles)
        return ROLE_KEPT;
    for (size_t i = 0; i < v->set->demoted_count; i++) {
        if (addr_eq(&v->set->demoted[i], endpoint))
            return ROLE_LOST;
    }
    if (!gone_has_alternative(v, endpoint, now_ms))
        return ROLE_KEPT;
    return io_is_silent(io) ? ROLE_LOST : judge_host(v, endpoint, now_ms);
}
