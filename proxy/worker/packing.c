#include "proxy/worker/packing.h"

#include <time.h>

#include "proxy/worker/worker.h"

void packing_start(struct worker *w)
{
    clockid_t clock;

    if (pthread_getcpuclockid(pthread_self(), &clock) == 0)
        atomic_store(&w->packing.clock, clock);
}

/* ---- load ---- */

/* Returns the totals of all workers, without a time. */
static struct packing_use read_use(const struct proxy_shared *p)
{
    struct packing_use sum = {0};

    for (size_t i = 0; i < p->worker_count; i++) {
        const struct packing_worker *w = &p->workers[i].packing;
        clockid_t clock = atomic_load(&w->clock);
        struct timespec used;

        if (clock != 0 && clock_gettime(clock, &used) == 0) /* it fails once the thread has ended */
            sum.cpu_us += (int64_t)used.tv_sec * 1000000 + used.tv_nsec / 1000;
        sum.calls += atomic_load_explicit(&w->calls, memory_order_relaxed);
    }
    return sum;
}

static void note_load(struct packing *p, int64_t now_ms)
{
    atomic_store(&p->busy_ms, now_ms);
    atomic_store(&p->is_quiet, false);
}

/* Tell whether one worker would be too little. The wait is that of an M/D/1 queue. The work on
 * other connections, such as a bulk transfer, counts as that of the calls that it would delay. */
static bool is_busy(struct packing_use use)
{
    int64_t percent = use.cpu_us / (10 * use.ms), call_us = use.cpu_us / MAX(use.calls, (int64_t)1);

    return percent >= PACKING_BUSY_PERCENT ||
           call_us * percent / (2 * (100 - percent)) >= PACKING_WAIT_US;
}

void packing_judge(struct packing *p, int64_t now_ms, struct packing_use use)
{
    if (is_busy(use))
        note_load(p, now_ms);
    else if (now_ms - atomic_load(&p->busy_ms) >= PACKING_CALM_MS)
        atomic_store(&p->is_quiet, true);
}

/* Read the CPU time if that is due and no other worker is doing it. */
static void sample(struct proxy_shared *proxy, int64_t now_ms)
{
    struct packing *p = &proxy->packing;
    long long since_ms = atomic_load_explicit(&p->sampled_ms, memory_order_relaxed);
    struct packing_use use;

    if (now_ms - since_ms < PACKING_SAMPLE_MS ||
        !atomic_compare_exchange_strong(&p->sampled_ms, &since_ms, now_ms))
        return;
    use = read_use(proxy);
    use.ms = now_ms - since_ms;
    use.cpu_us -= atomic_exchange(&p->cpu_us, use.cpu_us);
    use.calls -= atomic_exchange(&p->calls, use.calls);
    if (since_ms > 0)
        packing_judge(p, now_ms, use);
}

static void count_call(struct worker *w)
{
    long long calls = atomic_load_explicit(&w->packing.calls, memory_order_relaxed);

    atomic_store_explicit(&w->packing.calls, calls + 1, memory_order_relaxed);
    sample(w->proxy, loop_now_ms(w->loop));
}

void packing_note_request(struct worker *w)
{
    struct packing_worker *own = &w->packing;
    int64_t now_ms = loop_now_ms(w->loop);

    if (own->burst_ms != now_ms)
        own->burst_calls = 0;
    own->burst_ms = now_ms;
    if (++own->burst_calls == PACKING_BURST_CALLS)
        note_load(&w->proxy->packing, now_ms);
    count_call(w);
}

/* ---- destinations ---- */

static struct packing_destination *find_slot(struct worker *w, const struct addr *at)
{
    unsigned last_byte = at->ip[at->family == 4 ? 3 : 15];

    return &w->packing.destinations[(last_byte * 31 + at->port) % PACKING_DESTINATIONS];
}

void packing_note_end(struct worker *w, const struct addr *at, int64_t open_ms)
{
    struct packing_destination *d = find_slot(w, at);

    if (open_ms >= PACKING_BRIEF_MS) {
        if (addr_eq(&d->at, at))
            d->brief_count = 0;
        return;
    }
    if (!addr_eq(&d->at, at))
        *d = (struct packing_destination){.at = *at};
    d->brief_count = MIN(d->brief_count + 1, PACKING_BRIEF_COUNT);
    d->ended_ms = loop_now_ms(w->loop);
    count_call(w);
}

bool packing_expects_brief(struct worker *w, const struct addr *at)
{
    const struct packing_destination *d = find_slot(w, at);

    return d->brief_count == PACKING_BRIEF_COUNT && addr_eq(&d->at, at) &&
           loop_now_ms(w->loop) - d->ended_ms < PACKING_BRIEF_MS;
}
