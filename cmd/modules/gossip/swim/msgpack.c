#include "cmd/modules/gossip/swim/msgpack.h"

/* ---- writing ---- */

static void put(struct buf *b, uint8_t head, uint64_t v, unsigned bytes)
{
    char text[9] = {(char)head};

    for (unsigned i = 0; i < bytes; i++)
        text[1 + i] = (char)(v >> 8 * (bytes - 1 - i));
    buf_add(b, (struct str){text, 1 + bytes});
}

void msgpack_map(struct buf *b, uint32_t count)
{
    if (count < 16)
        put(b, (uint8_t)(0x80 | count), 0, 0);
    else
        put(b, 0xdf, count, 4);
}

void msgpack_uint(struct buf *b, uint64_t v)
{
    if (v < 0x80)
        put(b, (uint8_t)v, 0, 0);
    else if (v <= UINT8_MAX)
        put(b, 0xcc, v, 1);
    else if (v <= UINT16_MAX)
        put(b, 0xcd, v, 2);
    else if (v <= UINT32_MAX)
        put(b, 0xce, v, 4);
    else
        put(b, 0xcf, v, 8);
}

void msgpack_bool(struct buf *b, bool v)
{
    put(b, v ? 0xc3 : 0xc2, 0, 0);
}

void msgpack_bytes(struct buf *b, struct str s)
{
    if (s.n < 32)
        put(b, (uint8_t)(0xa0 | s.n), 0, 0);
    else if (s.n <= UINT16_MAX)
        put(b, 0xda, s.n, 2);
    else
        put(b, 0xdb, s.n, 4);
    buf_add(b, s);
}

/* ---- reading ---- */

/* What follows the heads from 0xc4 to 0xdf: a number of `bytes`, which is the value or a length,
 * and `more` bytes. */
struct form {
    uint8_t kind, bytes, more;
    bool is_signed;
};

static const struct form forms[] = {
    {MSGPACK_BYTES, 1, 0, false}, /* c4: bytes */
    {MSGPACK_BYTES, 2, 0, false},
    {MSGPACK_BYTES, 4, 0, false},
    {MSGPACK_OTHER, 1, 1, false}, /* c7: extensions, with a byte for their type */
    {MSGPACK_OTHER, 2, 1, false},
    {MSGPACK_OTHER, 4, 1, false},
    {MSGPACK_OTHER, 0, 4, false}, /* ca: floats */
    {MSGPACK_OTHER, 0, 8, false},
    {MSGPACK_NUMBER, 1, 0, false}, /* cc */
    {MSGPACK_NUMBER, 2, 0, false},
    {MSGPACK_NUMBER, 4, 0, false},
    {MSGPACK_NUMBER, 8, 0, false},
    {MSGPACK_NUMBER, 1, 0, true}, /* d0 */
    {MSGPACK_NUMBER, 2, 0, true},
    {MSGPACK_NUMBER, 4, 0, true},
    {MSGPACK_NUMBER, 8, 0, true},
    {MSGPACK_OTHER, 0, 2, false}, /* d4: extensions of 1, 2, 4, 8 and 16 bytes */
    {MSGPACK_OTHER, 0, 3, false},
    {MSGPACK_OTHER, 0, 5, false},
    {MSGPACK_OTHER, 0, 9, false},
    {MSGPACK_OTHER, 0, 17, false},
    {MSGPACK_BYTES, 1, 0, false}, /* d9: strings */
    {MSGPACK_BYTES, 2, 0, false},
    {MSGPACK_BYTES, 4, 0, false},
    {MSGPACK_ARRAY, 2, 0, false}, /* dc */
    {MSGPACK_ARRAY, 4, 0, false},
    {MSGPACK_MAP, 2, 0, false}, /* de */
    {MSGPACK_MAP, 4, 0, false},
};

static uint64_t read_number(struct str s)
{
    uint64_t v = 0;

    for (size_t i = 0; i < s.n; i++)
        v = v << 8 | (uint8_t)s.p[i];
    return v;
}

static enum msgpack_result read_bytes(struct str *in, struct str rest, uint64_t n,
                                      struct msgpack_value *out)
{
    if (n > rest.n)
        return MSGPACK_SHORT;
    out->bytes = (struct str){rest.p, (size_t)n};
    *in = (struct str){rest.p + n, rest.n - (size_t)n};
    return MSGPACK_OK;
}

/* Read a format whose first byte holds the value or the length. */
static enum msgpack_result next_small(struct str *in, uint8_t head, struct str rest,
                                      struct msgpack_value *out)
{
    if (head >= 0xe0) {
        *out = (struct msgpack_value){.kind = MSGPACK_OTHER}; /* -32 to -1 */
    } else if (head < 0x80) {
        *out = (struct msgpack_value){.kind = MSGPACK_NUMBER, .number = head};
    } else if (head < 0xa0) {
        *out = (struct msgpack_value){.kind = head < 0x90 ? MSGPACK_MAP : MSGPACK_ARRAY,
                                      .number = head & 15u};
    } else if (head < 0xc0) {
        struct msgpack_value text = {.kind = MSGPACK_BYTES};
        enum msgpack_result rc = read_bytes(in, rest, head & 31u, &text);

        if (rc == MSGPACK_OK)
            *out = text;
        return rc;
    } else if (head == 0xc0) {
        *out = (struct msgpack_value){.kind = MSGPACK_NIL};
    } else if (head == 0xc1) {
        return MSGPACK_BAD;
    } else {
        *out = (struct msgpack_value){.kind = MSGPACK_BOOL, .number = head & 1u};
    }
    *in = rest;
    return MSGPACK_OK;
}

enum msgpack_result msgpack_next(struct str *in, struct msgpack_value *out)
{
    struct msgpack_value v = {0};
    const struct form *f;
    enum msgpack_result rc;
    struct str rest;
    uint8_t head;

    if (in->n == 0)
        return MSGPACK_SHORT;
    head = (uint8_t)in->p[0];
    rest = str_sub(*in, 1, in->n);
    if (head < 0xc4 || head >= 0xe0)
        return next_small(in, head, rest, out);
    f = &forms[head - 0xc4];
    if (rest.n < f->bytes)
        return MSGPACK_SHORT;
    v.kind = f->kind;
    v.number = read_number(str_sub(rest, 0, f->bytes));
    if (f->is_signed && v.number >> (8 * f->bytes - 1))
        v.kind = MSGPACK_OTHER;
    rest = str_sub(rest, f->bytes, rest.n);
    if (v.kind == MSGPACK_BYTES || v.kind == MSGPACK_OTHER)
        rc = read_bytes(in, rest, (f->is_signed ? 0 : v.number) + f->more, &v);
    else
        rc = read_bytes(in, rest, 0, &v);
    if (rc == MSGPACK_OK)
        *out = v;
    return rc;
}

enum msgpack_result msgpack_skip(struct str *in)
{
    struct str rest = *in;
    struct msgpack_value v;

    for (uint64_t left = 1; left > 0; left--) {
        enum msgpack_result rc = msgpack_next(&rest, &v);

        if (rc != MSGPACK_OK)
            return rc;
        if (v.kind == MSGPACK_ARRAY)
            left += v.number;
        else if (v.kind == MSGPACK_MAP)
            left += 2 * v.number;
    }
    *in = rest;
    return MSGPACK_OK;
}
