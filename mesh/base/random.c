#include "mesh/base/random.h"

#include <errno.h>
#include <stdbool.h>
#include <stdlib.h>
#include <sys/random.h>

void random_bytes(void *out, size_t n)
{
    uint8_t *p = out;

    while (n) {
        ssize_t got = getrandom(p, n, 0);

        if (got < 0 && errno != EINTR)
            abort();
        if (got > 0) {
            p += got;
            n -= (size_t)got;
        }
    }
}

static uint64_t rotate(uint64_t v, unsigned by)
{
    return v << by | v >> (64 - by);
}

/* xoshiro256** by Blackman and Vigna: fast and evenly spread, but predictable. */
uint64_t random_u64(void)
{
    static _Thread_local uint64_t state[4];
    static _Thread_local bool seeded;
    uint64_t result, shifted;

    if (!seeded) {
        random_bytes(state, sizeof(state));
        state[0] |= 1; /* all zero would stay zero */
        seeded = true;
    }
    result = rotate(state[1] * 5, 7) * 9;
    shifted = state[1] << 17;
    state[2] ^= state[0];
    state[3] ^= state[1];
    state[1] ^= state[2];
    state[0] ^= state[3];
    state[2] ^= shifted;
    state[3] = rotate(state[3], 45);
    return result;
}
