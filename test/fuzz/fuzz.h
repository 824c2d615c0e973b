/* What fuzzers share: the checks of unit tests, so that they can use test/unit/fixtures, and
 * readers of the input. A failed CHECK aborts. The clocks are frozen.
 *
 * A fuzzer includes this header first.
 */
#pragma once

/* libFuzzer or replay.c has the real main(). */
int main_of_unit_tests(int argc, char **argv);
#define main main_of_unit_tests
#include "test/test.h"
#undef main

#include "mesh/os/log.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

__attribute__((constructor)) static void fuzz_begin(void)
{
    setenv("CMOCKA_TEST_ABORT", "1", 1);
    log_level = LOG_ERROR;
    clock_freeze();
}

/* Remove up to `n` bytes from the front of the input, and return them. */
static inline struct str fuzz_bytes(struct str *input, size_t n)
{
    const struct str front = str_sub(*input, 0, n);

    *input = str_sub(*input, front.n, input->n);
    return front;
}

/* The same for a number in big endian. */
static inline size_t fuzz_number(struct str *input, size_t bytes)
{
    const struct str digits = fuzz_bytes(input, bytes);
    size_t n = 0;

    for (size_t i = 0; i < digits.n; i++)
        n = n << 8 | (uint8_t)digits.p[i];
    return n;
}

/* The same for the text up to a separator, which is removed too. */
static inline struct str fuzz_until(struct str *input, char separator)
{
    struct str front;

    return str_cut(input, separator, &front) ? front : fuzz_bytes(input, input->n);
}

/* With FUZZ_TRACE set, print a step and its result, to show how far a seed gets. */
static inline void fuzz_trace(struct str step, struct str result)
{
    if (getenv("FUZZ_TRACE"))
        fprintf(stderr, "> %.*s\n< %.*s\n", STR_ARG(step), STR_ARG(result));
}
