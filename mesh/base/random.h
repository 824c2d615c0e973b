/* Random numbers.
 *
 * Threads:   any.
 */
#pragma once

#include <stddef.h>
#include <stdint.h>

/* For secrets. It uses getrandom(2), and ends the process if that fails. */
void random_bytes(void *out, size_t n);
/* Not for secrets: a fast generator in each thread, seeded by random_bytes(). */
uint64_t random_u64(void);

/* Not for secrets: the next number of a repeatable sequence (splitmix64). `state` may start as any
 * value. */
static inline uint64_t random_next(uint64_t *state)
{
    uint64_t z = (*state += 0x9e3779b97f4a7c15u);

    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    return z ^ (z >> 31);
}
