/* The mutator of every fuzzer that defines none of its own.
 *
 * Random changes of bytes hardly ever produce a hundred fields or a name of 256 bytes, and they
 * break the lengths around them. This mutator finds the structure of an input: lines, lists, JSON,
 * base64, protobuf, DER, and frames with a length. It repeats, nests or changes one element, and
 * corrects the lengths of the elements that contain it.
 */
#pragma once

#include "mesh/base/str.h"

/* libFuzzer's interface. */
size_t LLVMFuzzerMutate(uint8_t *data, size_t size, size_t max);
size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t max, unsigned seed);

/* Change the input in place, and return its new size. */
size_t fuzz_mutate(uint8_t *data, size_t size, size_t max, unsigned seed);

/* Return the JSON value, or the value of a query, at the front of the text. */
struct str fuzz_front_value(struct str text);

/* Return a number close to one that limits usually have. The choices below 256 give them all. */
static inline size_t fuzz_edge(size_t choice)
{
    static const size_t limits[] = {4,   8,    10,   16,   20,   32,   64,    100,   128,   256,
                                    512, 1000, 1024, 2000, 4096, 8192, 16384, 32768, 61440, 65536};

    return limits[choice % COUNT(limits)] + choice / COUNT(limits) % 5 - 3;
}
