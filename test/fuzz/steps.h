/* Inputs that have one step on each line, and their mutator. A short input reaches a limit by
 * repetition:
 *
 *     <<N:TEXT>>   TEXT N times; each # in it is the number of the repetition
 *     N*LINE       the line N times; likewise
 *     ^XX          the byte with this hexadecimal value
 *
 * The mutator adds repetitions, sets their counts to the usual limits and their neighbours, and
 * moves lines. The other mutations are those of value_mutator.h.
 */
#pragma once

#include "test/fuzz/fuzz.h"

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"

#define LLVMFuzzerCustomMutator steps_mutate_value
#include "test/fuzz/value_mutator.h"
#undef LLVMFuzzerCustomMutator

#define STEPS_MAX       150u
#define STEPS_BYTES_MAX (5u << 20) /* of all steps of an input */
#define STEPS_ITEMS_MAX 5000u      /* repetitions of more than one byte */
#define STEPS_MS_MAX    360000000u /* longer than a certificate lasts */

struct steps {
    struct str rest, line;
    uint64_t repeats, repeated; /* of the line */
    size_t count, bytes;
    struct arena arena; /* has the steps; the fuzzer may use it too */
};

static inline void steps_init(struct steps *s, const uint8_t *data, size_t size)
{
    *s = (struct steps){.rest = {(const char *)data, size}};
    arena_init(&s->arena);
}

static inline void steps_done(struct steps *s)
{
    arena_done(&s->arena);
}

/* Remove a number and the separator after it, if the text begins so. */
static inline bool steps_take_count(struct str *text, char separator, uint64_t *out)
{
    struct str rest = *text, digits;

    if (!str_cut(&rest, separator, &digits) || !str_uint(digits, 0, UINT32_MAX, out))
        return false;
    *text = rest;
    return true;
}

static inline void steps_add_text(struct buf *out, struct str text, uint64_t number)
{
    for (size_t i = 0; i < text.n; i++) {
        uint64_t byte;

        if (text.p[i] == '#') {
            buf_printf(out, "%u", (unsigned)number);
        } else if (text.p[i] == '^' && str_hex(str_sub(text, i + 1, 2), UINT8_MAX, &byte)) {
            buf_addc(out, (char)byte);
            i += 2;
        } else {
            buf_addc(out, text.p[i]);
        }
    }
}

static inline void steps_add_repeated(struct buf *out, struct str text, uint64_t count)
{
    char block[4096];

    if (text.n != 1) {
        for (uint64_t i = 1; i <= MIN(count, STEPS_ITEMS_MAX) && !out->failed; i++)
            steps_add_text(out, text, i);
        return;
    }
    memset(block, text.p[0], sizeof(block));
    for (; count > 0 && !out->failed; count -= MIN(count, sizeof(block)))
        buf_add(out, (struct str){block, MIN(count, sizeof(block))});
}

static inline void steps_expand(struct buf *out, struct str line, uint64_t number)
{
    uint64_t count;
    size_t at;

    while (str_find(line, STR("<<"), &at)) {
        steps_add_text(out, fuzz_bytes(&line, at), number);
        fuzz_bytes(&line, 2);
        if (steps_take_count(&line, ':', &count) && str_find(line, STR(">>"), &at)) {
            steps_add_repeated(out, fuzz_bytes(&line, at), count);
            fuzz_bytes(&line, 2);
        }
    }
    steps_add_text(out, line, number);
}

/* Returns false at the end of the input, and beyond the limits above. */
static inline bool steps_next(struct steps *s, struct str *out)
{
    struct buf text;

    if (s->count == STEPS_MAX || (s->repeated >= s->repeats && s->rest.n == 0))
        return false;
    if (s->repeated >= s->repeats) {
        s->line = fuzz_until(&s->rest, '\n');
        s->repeated = 0;
        if (!steps_take_count(&s->line, '*', &s->repeats))
            s->repeats = 1;
    }
    buf_init(&text, STEPS_BYTES_MAX - s->bytes);
    steps_expand(&text, s->line, ++s->repeated);
    s->count = text.failed ? STEPS_MAX : s->count + 1;
    s->bytes += text.n;
    *out = arena_str(&s->arena, text.failed ? STR_NONE : buf_str(&text));
    buf_done(&text);
    return true;
}

/* Remove the first word of a step if it is this one. */
static inline bool step_is(struct str *step, const char *word)
{
    struct str rest = *step;

    if (!str_eq(fuzz_until(&rest, ' '), str_from(word)))
        return false;
    *step = rest;
    return true;
}

/* Read "ms=N", whose form lets the mutator find the number. */
static inline int64_t step_ms(struct str text)
{
    fuzz_until(&text, '=');
    return (int64_t)str_uint_or_zero(text, STEPS_MS_MAX);
}

/* Replace each `name` in a step, for a value that no seed can know. */
static inline struct str steps_substitute(struct steps *s, struct str step, const char *name,
                                          struct str value)
{
    struct buf text;
    size_t at;

    if (!str_contains(step, name))
        return step;
    buf_init(&text, STEPS_BYTES_MAX);
    while (str_find(step, str_from(name), &at)) {
        buf_add(&text, fuzz_bytes(&step, at));
        buf_add(&text, value);
        fuzz_bytes(&step, strlen(name));
    }
    buf_add(&text, step);
    step = arena_str(&s->arena, buf_str(&text));
    buf_done(&text);
    return step;
}

#ifdef FUZZING

size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t max, unsigned seed);
size_t LLVMFuzzerCustomCrossOver(const uint8_t *data, size_t size, const uint8_t *other,
                                 size_t other_size, uint8_t *out, size_t max, unsigned seed);

/* Large counts take long, so they are rarer. */
static unsigned steps_random_count(unsigned *seed)
{
    const size_t one = fuzz_edge((size_t)rand_r(seed)), other = fuzz_edge((size_t)rand_r(seed));

    return (unsigned)MIN(one, other);
}

/* The line includes its line feed. */
static struct str steps_random_line(struct str text, unsigned *seed)
{
    size_t from = (size_t)rand_r(seed) % text.n, to = from;

    while (from > 0 && text.p[from - 1] != '\n')
        from--;
    while (to < text.n && text.p[to++] != '\n')
        ;
    return str_sub(text, from, to - from);
}

/* Choose a part of the text, and write what replaces it. */
static struct str steps_random_edit(struct str text, unsigned *seed, struct buf *out)
{
    const struct str line = steps_random_line(text, seed);
    struct str tail = str_sub(text, (size_t)rand_r(seed) % text.n, text.n);
    const unsigned count = steps_random_count(seed);
    const int way = rand_r(seed) % 8;
    size_t at;

    if (way == 0)
        return line;
    if (way == 1 || way == 2) {
        if (way == 1)
            buf_add(out, steps_random_line(text, seed));
        else
            buf_printf(out, "%u*", rand_r(seed) % 4 ? 2 : count);
        return (struct str){line.p, 0};
    }
    if (way == 3 && str_find(tail, STR("<<"), &at)) {
        fuzz_bytes(&tail, at);
        buf_printf(out, "<<%u", count);
        return fuzz_until(&tail, ':');
    }
    if (way <= 5 && str_find(tail, STR("["), &at)) {
        buf_printf(out, "[<<%u:%.*s,>>", count,
                   STR_ARG(fuzz_front_value(str_sub(tail, at + 1, tail.n))));
        return str_sub(tail, at, 1);
    }
    if (way == 6 && str_find(tail, STR(":\""), &at) && at + 2 < tail.n)
        fuzz_bytes(&tail, at + 2);
    buf_printf(out, "<<%u:%c>>", count, tail.p[0]);
    return str_sub(tail, 0, 1);
}

/* Returns the new size, which is the old one if there is no room. */
static size_t steps_replace(uint8_t *data, size_t size, size_t max, struct str old, struct str new)
{
    const size_t at = (size_t)(old.p - (const char *)data);

    if (size - old.n + new.n > max)
        return size;
    memmove(data + at + new.n, data + at + old.n, size - at - old.n);
    if (new.n > 0)
        memcpy(data + at, new.p, new.n);
    return size - old.n + new.n;
}

size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t max, unsigned seed)
{
    struct str old;
    struct buf new;

    if (size == 0 || rand_r(&seed) % 3 > 0)
        return steps_mutate_value(data, size, max, seed);
    buf_init(&new, SIZE_MAX);
    old = steps_random_edit((struct str){(const char *)data, size}, &seed, &new);
    size = steps_replace(data, size, max, old, buf_str(&new));
    buf_done(&new);
    return size;
}

/* Insert a line of the other input. */
size_t LLVMFuzzerCustomCrossOver(const uint8_t *data, size_t size, const uint8_t *other,
                                 size_t other_size, uint8_t *out, size_t max, unsigned seed)
{
    struct str after;

    if (size == 0 || size > max || other_size == 0)
        return 0;
    memcpy(out, data, size);
    after = steps_random_line((struct str){(const char *)out, size}, &seed);
    return steps_replace(out, size, max, (struct str){after.p + after.n, 0},
                         steps_random_line((struct str){(const char *)other, other_size}, &seed));
}

#endif
