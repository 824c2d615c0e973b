#include "mesh/base/clock.h"

#include <stdatomic.h>
#include <time.h>

/* 0 while the clock runs. */
static _Atomic int64_t frozen_wall_us, frozen_monotonic_us;

static int64_t system_us(clockid_t id)
{
    struct timespec now;

    clock_gettime(id, &now);
    return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

int64_t clock_wall_us(void)
{
    int64_t frozen = atomic_load_explicit(&frozen_wall_us, memory_order_relaxed);

    return frozen ? frozen : system_us(CLOCK_REALTIME);
}

int64_t clock_wall_ms(void)
{
    return clock_wall_us() / 1000;
}

int64_t clock_monotonic_ms(void)
{
    int64_t frozen = atomic_load_explicit(&frozen_monotonic_us, memory_order_relaxed);

    return (frozen ? frozen : system_us(CLOCK_MONOTONIC)) / 1000;
}

int64_t clock_running_ms(void)
{
    return system_us(CLOCK_MONOTONIC) / 1000;
}

void clock_freeze(void)
{
    frozen_wall_us = system_us(CLOCK_REALTIME);
    frozen_monotonic_us = system_us(CLOCK_MONOTONIC);
}

void clock_thaw(void)
{
    frozen_wall_us = 0;
    frozen_monotonic_us = 0;
}

bool clock_is_frozen(void)
{
    return atomic_load_explicit(&frozen_monotonic_us, memory_order_relaxed) != 0;
}
