#include "mesh/base/backoff.h"

#include <limits.h>

#include "mesh/base/base.h"
#include "mesh/base/random.h"

int64_t backoff_next_ms(struct backoff *b)
{
    int64_t bound_ms = MAX(b->first_ms, 1);

    for (unsigned i = 0; i < b->failures && bound_ms < b->max_ms; i++)
        bound_ms *= 2;
    bound_ms = MIN(bound_ms, b->max_ms);
    if (b->failures < UINT_MAX)
        b->failures++;
    return bound_ms - (int64_t)(random_u64() % (uint64_t)(bound_ms / 2 + 1));
}

void backoff_reset(struct backoff *b)
{
    b->failures = 0;
}
