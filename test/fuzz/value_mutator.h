/* A mutator for inputs with JSON and query strings. Most changes of bytes break the syntax and
 * never reach a handler, so half of the mutations replace one whole value instead. */
#pragma once

#include "test/fuzz/fuzz.h"
#include "test/fuzz/mutator.h"

#ifdef FUZZING

static struct str random_value(struct str text, unsigned *seed)
{
    size_t at = (size_t)rand_r(seed) % text.n;

    while (at < text.n && !str_has(STR(":=["), text.p[at++]))
        ;
    return fuzz_front_value(str_sub(text, at, text.n));
}

size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t max, unsigned seed)
{
    static const char *const extremes[] = {"0",
                                           "-1",
                                           "65536",
                                           "4294967295",
                                           "9223372036854775807",
                                           "-9223372036854775808",
                                           "18446744073709551615",
                                           "1e99",
                                           "null",
                                           "true",
                                           "[]",
                                           "{}",
                                           "[null,[],{}]",
                                           "{\"\":{}}",
                                           "\"\"",
                                           "\"*\"",
                                           "\"a\\u0000b\"",
                                           "\"a\\r\\n\\\"\"",
                                           "\"../a\"",
                                           "\"2562047h\"",
                                           "2562047h",
                                           "%00%0a%ff",
                                           "\"9999-12-31T23:59:59Z\"",
                                           "0000-01-01T00:00:00Z"};
    const struct str text = {(const char *)data, size};
    const int way = rand_r(&seed) % 24;
    struct str old, new;
    char copy[1200];
    size_t at;

    if (size == 0 || way < 12)
        return fuzz_mutate(data, size, max, seed);
    old = random_value(text, &seed);
    if (way == 12) { /* a long text, which a careless cut leaves with half a character */
        new = (struct str){copy, 2 + 3 * ((size_t)rand_r(&seed) % (sizeof(copy) / 3))};
        for (size_t i = 0; i < new.n; i++)
            copy[i] = i == 0 || i == new.n - 1 ? '"' : "\xac\xe2\x82"[i % 3];
    } else if (way < 16) {
        str_fit(copy, sizeof(copy), random_value(text, &seed));
        new = str_from(copy);
    } else {
        new = str_from(extremes[(size_t)rand_r(&seed) % COUNT(extremes)]);
    }
    if (old.n == 0 || size - old.n + new.n > max)
        return fuzz_mutate(data, size, max, seed);
    at = (size_t)(old.p - text.p);
    memmove(data + at + new.n, data + at + old.n, size - at - old.n);
    memcpy(data + at, new.p, new.n);
    return size - old.n + new.n;
}

#endif
