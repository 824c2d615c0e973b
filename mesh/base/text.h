/* Bytes as text and back, random identifiers, times. */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/str.h"

struct arena;

void hex_encode(struct buf *out, const void *bytes, size_t n);             /* lower case */
struct str arena_hex(struct arena *a, const void *bytes, size_t n);         /* the same, with a NUL behind */
bool hex_decode(struct str s, uint8_t *out, size_t n) MUST_USE;          /* exactly n bytes */
void percent_decode(struct str s, struct buf *out); /* RFC 3986 2.1; a '%' without two digits stays */
void base64_encode(struct buf *out, struct str bytes);                     /* RFC 4648 4, padded */
void base64url_encode(struct buf *out, const void *bytes, size_t n);       /* RFC 4648 5, no padding */
bool base64_decode(struct str s, struct buf *out) MUST_USE;              /* strict, padded */
bool base64url_decode(struct str s, uint8_t *out, size_t n) MUST_USE;    /* exactly n bytes */
/* Into an arena, with a NUL behind. The padding may be absent, but not wrong. */
bool base64url_decode_arena(struct str s, struct arena *a, struct str *out) MUST_USE;

/* A random UUID (RFC 9562 5.4) of 128 random bits, without a NUL. */
#define TEXT_UUID_BYTES 36
void text_uuid(const uint64_t random[2], char out[TEXT_UUID_BYTES]);
bool text_is_uuid(struct str s); /* of any version, in lower case */

#define TEXT_ULID_MAX 27
const char *text_ulid(int64_t wall_ms, char out[TEXT_ULID_MAX]); /* Crockford base 32, 26 letters */

/* "2026-01-05T10:11:12.345Z"; seconds only without millis. */
void time_format(struct buf *out, int64_t wall_ms, bool with_ms);
bool time_parse(struct str s, int64_t *wall_ms) MUST_USE; /* RFC 3339, Z or offset */
