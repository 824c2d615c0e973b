/* The part of MessagePack that memberlist uses: maps of strings, integers and booleans. The writer
 * uses the old format, with one type for strings and binary data; the reader accepts both formats.
 *
 * Ownership: the writer appends to the caller's buffer. Bytes that are read point into the message.
 * Errors:    the reader distinguishes truncated input from malformed input, because a stream may
 *            still deliver the rest.
 * Threads:   any; the functions are pure.
 * Source:    the MessagePack specification, and github.com/hashicorp/go-msgpack for its writer's
 *            choices.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/str.h"

void msgpack_map(struct buf *b, uint32_t count); /* that many pairs follow */
void msgpack_uint(struct buf *b, uint64_t v);
void msgpack_bool(struct buf *b, bool v);
void msgpack_bytes(struct buf *b, struct str s);

enum msgpack_result { MSGPACK_OK, MSGPACK_SHORT, MSGPACK_BAD };

enum msgpack_kind {
    MSGPACK_NIL,
    MSGPACK_BOOL,
    MSGPACK_NUMBER, /* not negative */
    MSGPACK_BYTES,  /* binary data or a string */
    MSGPACK_ARRAY,  /* `number` values follow */
    MSGPACK_MAP,    /* `number` pairs follow */
    MSGPACK_OTHER,  /* a negative integer, a float or an extension: not used */
};

struct msgpack_value {
    enum msgpack_kind kind;
    uint64_t number; /* also a boolean, as 0 or 1 */
    struct str bytes;
};

/* Consume the next value; for an array or a map, only its header. Nothing changes unless the result
 * is MSGPACK_OK. */
enum msgpack_result msgpack_next(struct str *in, struct msgpack_value *out);
/* Consume a value with everything nested in it. */
enum msgpack_result msgpack_skip(struct str *in);
