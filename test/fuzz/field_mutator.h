/* A mutator for messages of HTTP/1. It also inserts the fields that the proxy treats specially. */
#pragma once

#ifdef FUZZING

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "test/fuzz/mutator.h"
#include "test/special_fields.h"

size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t max, unsigned seed)
{
    const struct special_field *f = &special_fields[(size_t)rand_r(&seed) % COUNT(special_fields)];
    const size_t from = (size_t)rand_r(&seed) % (size + 1);
    uint8_t *line_end = memchr(data + from, '\n', size - from);
    char line[128];
    const size_t n = (size_t)snprintf(line, sizeof(line), "\n%s: %s\r", f->name, f->value);

    if (rand_r(&seed) % 8 > 0 || !line_end || size + n > max)
        return fuzz_mutate(data, size, max, seed);
    memmove(line_end + n, line_end, (size_t)(data + size - line_end));
    memcpy(line_end, line, n);
    return size + n;
}

#endif
