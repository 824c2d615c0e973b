/* Join texts in an arena. Names and keys are made for every document at each change, and
 * arena_printf() takes several times as long for that. */
#pragma once

#include "mesh/base/arena.h"

/* The result ends with a NUL, as that of arena_str() does. */
struct str concat(struct arena *a, const struct str *parts, size_t count);

#define CONCAT(a, ...)                                                                             \
    concat((a), (const struct str[]){__VA_ARGS__}, COUNT(((const struct str[]){__VA_ARGS__})))
