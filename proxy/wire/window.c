#include "proxy/wire/window.h"

#include "proxy/wire/budget.h"
#include "proxy/wire/io.h"
#include "proxy/wire/path.h"

#define RTT_VALID_MS 20

bool window_is_limiting(struct window *w, struct window_group *g, const struct io *io, size_t n)
{
    int64_t now_ms, took_ms;

    w->taken += (uint32_t)n;
    if (w->taken < w->size / 2)
        return false;
    now_ms = loop_now_ms(io->pump.loop);
    took_ms = now_ms - w->began_ms + 1;
    w->taken = 0;
    w->began_ms = now_ms;
    if (now_ms >= g->rtt_until_ms) {
        g->rtt_us = path_read(io).rtt_us;
        g->rtt_until_ms = now_ms + RTT_VALID_MS;
    }
    return took_ms * 1000 <= 2 * (int64_t)g->rtt_us;
}

uint32_t window_grow(struct window *w, struct window_group *g, uint32_t size_max)
{
    uint32_t wanted = MIN(MAX(2 * w->size, g->largest / (g->grown + 1)), size_max);
    size_t left = MIN(budget_unpromised(), (size_t)(WINDOW_GROWTH_MAX - g->growth));
    uint32_t growth = (uint32_t)MIN((size_t)(wanted - w->size + w->growth), (left + w->growth) / 2);
    uint32_t more = growth - MIN(growth, w->growth);

    if (more == 0)
        return 0;
    budget_promise(more);
    g->grown += w->growth == 0;
    g->growth += more;
    w->growth += more;
    w->size += more;
    g->largest = MAX(g->largest, w->size);
    return more;
}

void window_done(struct window *w, struct window_group *g)
{
    if (w->growth == 0)
        return;
    budget_release(w->growth);
    if (g) {
        g->growth -= w->growth;
        g->grown--;
    }
    w->size -= w->growth;
    w->growth = 0;
}
