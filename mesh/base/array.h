/* Arrays on the heap that double when they are full.
 *
 * Ownership: the caller keeps the pointer, the count and the capacity, which all start at zero, and
 *            frees the items with mem_free. Growth moves the items, and does not wipe them.
 */
#pragma once

#include "mesh/base/mem.h"

#define ARRAY_FIRST_CAP 4u

/* Make room for items[count]. The arguments are evaluated more than once. */
#define ARRAY_RESERVE(items, count, cap)                                                           \
    do {                                                                                           \
        if ((count) == (cap)) {                                                                    \
            (cap) = (cap) ? 2 * (cap) : ARRAY_FIRST_CAP;                                           \
            (items) = mem_realloc((items), (cap) * sizeof(__typeof__(*(items))));                  \
        }                                                                                          \
    } while (0)

/* Append a value, which is evaluated once. */
#define ARRAY_PUSH(items, count, cap, ...)                                                         \
    do {                                                                                           \
        ARRAY_RESERVE(items, count, cap);                                                          \
        (items)[(count)++] = (__VA_ARGS__);                                                        \
    } while (0)
