/* A mutator for inputs with JSON and query strings. Most changes of bytes break the syntax and
 * never reach a handler, so three of four mutations replace one whole value instead. */
#pragma once

#include "test/fuzz/fuzz.h"

#ifdef FUZZING

size_t LLVMFuzzerMutate(uint8_t *data, size_t size, size_t max);
size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t max, unsigned seed);

/* Return the JSON value at the front of the text. */
static struct str front_value(struct str text)
{
    bool is_quoted = false;
    size_t n = 0, depth = 0;

    for (; n < text.n && text.p[n] != '\n'; n++) {
        is_quoted ^= text.p[n] == '"';
        if (is_quoted)
            continue;
        if (depth == 0 && str_has(STR(",]}& "), text.p[n]))
            break;
        depth += str_has(STR("[{"), text.p[n]);
        depth -= str_has(STR("]}"), text.p[n]);
    }
    return str_sub(text, 0, n);
}

static struct str random_value(struct str text, unsigned *seed)
{
    size_t at = (size_t)rand_r(seed) % text.n;

    while (at < text.n && !str_has(STR(":=["), text.p[at++]))
        ;
    return front_value(str_sub(text, at, text.n));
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
    const int way = rand_r(&seed) % 16;
    struct str old, new;
    char copy[1200];
    size_t at;

    if (size == 0 || way < 4)
        return LLVMFuzzerMutate(data, size, max);
    old = random_value(text, &seed);
    if (way == 4) { /* a long text, which a careless cut leaves with half a character */
        new = (struct str){copy, 2 + 3 * ((size_t)rand_r(&seed) % (sizeof(copy) / 3))};
        for (size_t i = 0; i < new.n; i++)
            copy[i] = i == 0 || i == new.n - 1 ? '"' : "\xac\xe2\x82"[i % 3];
    } else if (way < 8) {
        str_fit(copy, sizeof(copy), random_value(text, &seed));
        new = str_from(copy);
    } else {
        new = str_from(extremes[(size_t)rand_r(&seed) % COUNT(extremes)]);
    }
    if (old.n == 0 || size - old.n + new.n > max)
        return LLVMFuzzerMutate(data, size, max);
    at = (size_t)(old.p - text.p);
    memmove(data + at + new.n, data + at + old.n, size - at - old.n);
    memcpy(data + at, new.p, new.n);
    return size - old.n + new.n;
}

#endif
