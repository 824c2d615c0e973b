#include "proxy/upstream/health/gone.h"

#include "mesh/base/limits.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/wire/silence.h"

/* Longer silence says little about the path, because retransmissions have become rare. */
#define FRESH_MS 20000

static bool is_lost(const struct cluster_view *v, size_t i)
{
    return (v->set->endpoints[i].is_last_resort && !v->set->endpoints[i].is_deploying) ||
           endpoint_reported(v->blocks[i], CAUSE_AWAY, v->now_ms);
}

bool gone_is_reported(const struct cluster_view *v, const struct addr *endpoint)
{
    for (size_t i = 0; v->set && i < v->set->count; i++) {
        if (addr_eq(&v->set->endpoints[i].addr, endpoint))
            return is_lost(v, i);
    }
    return true;
}

bool gone_has_alternative(const struct cluster_view *v, const struct addr *endpoint, int64_t now_ms)
{
    for (size_t i = 0; v->set && i < v->set->count; i++) {
        if (!addr_same_ip(&v->set->endpoints[i].addr, endpoint) && !is_lost(v, i) &&
            !endpoint_causes_in(v, i, CAUSES_UNREACHABLE | CAUSE_REFUSING, now_ms))
            return true;
    }
    return false;
}

bool gone_note_silence(struct cluster_view *v, const struct addr *endpoint, const struct io *io,
                       int64_t silent_ms, int64_t now_ms)
{
    if (endpoint && silent_ms < FRESH_MS)
        endpoint_connect_failed(v, endpoint, now_ms);
    return silent_ms >= io_probe_limit_ms(io) ||
           (silent_ms >= LIMIT_GONE_MS && endpoint && gone_is_reported(v, endpoint));
}
