/* A history is a list of steps. Its text has one in each line, and comments after a "#":
 *
 *     add web1 shop
 *     break control cut
 *     wait 50
 */
#pragma once

#include "test/sim/operations.h"

#define HISTORY_STEPS_MAX 64

struct history {
    uint64_t seed; /* of delays and random numbers */
    struct step steps[HISTORY_STEPS_MAX];
    size_t count;
};

/* The steps depend only on the seed and the table of operations, and not on the product. */
struct history history_draw(uint64_t seed);
/* Returns false after it has printed what is wrong. */
bool history_read(const char *path, struct history *out) MUST_USE;
void history_print(const struct history *h);
/* Play it on a new mesh; the first thread of the simulated system. */
void history_play(void *history);
