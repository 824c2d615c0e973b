/* Writes to arrays that do not grow; array.h has those that do.
 *
 * Errors:    a write beyond the capacity aborts the process, in every build. That is only for
 *            mistakes: a writer still refuses input that is over its limit.
 */
#pragma once

#include <stdlib.h>

#include "mesh/base/base.h"

/* Before a write of `n` items to a place that has room for `room`. */
static inline void bounded_check(size_t n, size_t room)
{
    if (n > room)
        abort();
}

static inline size_t bounded_index(size_t index, size_t cap)
{
    if (index >= cap)
        abort();
    return index;
}

/* The item at `count`, which is then incremented: NEXT_SLOT(items, n, cap) = value. */
#define NEXT_SLOT(items, count, cap) (items)[bounded_index((count)++, (cap))]

/* The same for an array whose type has its size. A pointer does not compile without a warning. */
#define NEXT_IN(array, count) NEXT_SLOT(array, count, COUNT(array))
