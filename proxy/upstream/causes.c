#include "proxy/upstream/causes.h"

#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/cluster.h"

unsigned endpoint_causes(const struct endpoint_block *b, int64_t now_ms)
{
    unsigned faults = adaptive_faults(&b->adaptive);
    unsigned reach = RELAXED_GET(b->reach.state), causes = 0;

    if (outlier_is_out(b, now_ms))
        causes |= CAUSE_EJECTED;
    if (reach == REACH_LOST)
        causes |= CAUSE_LOST;
    if (reach == REACH_SUSPECT)
        causes |= CAUSE_SUSPECT;
    if (atomic_load(&b->is_away))
        causes |= CAUSE_AWAY;
    if (atomic_load(&b->last_until_ms) > now_ms)
        causes |= CAUSE_REFUSING;
    if (adaptive_hanging_until_ms(&b->adaptive) > now_ms)
        causes |= CAUSE_HANGING;
    if (faults & BIT(FAULT_FAILING))
        causes |= CAUSE_FAILING;
    if (faults & BIT(FAULT_SLOW))
        causes |= CAUSE_SLOW;
    if (adaptive_follows_mark(&b->adaptive, now_ms))
        causes |= CAUSE_MARKED;
    return causes;
}

unsigned endpoint_causes_in(const struct cluster_view *v, size_t i, int64_t now_ms)
{
    unsigned causes = endpoint_causes(v->blocks[i], now_ms);

    return v->set->ring.count > 0 ? causes & ~(unsigned)CAUSE_SUSPECT : causes;
}

int64_t endpoint_causes_expiry_ms(const struct endpoint_block *b, int64_t now_ms)
{
    const int64_t ends_ms[] = {atomic_load(&b->ejected_until_ms), atomic_load(&b->last_until_ms),
                               adaptive_hanging_until_ms(&b->adaptive)};
    int64_t first_ms = INT64_MAX;

    for (size_t i = 0; i < COUNT(ends_ms); i++) {
        if (ends_ms[i] > now_ms)
            first_ms = MIN(first_ms, ends_ms[i]);
    }
    return first_ms;
}
