/* A bounded builder of text. Append freely; the first failure (the maximum is reached)
 * sticks, and is asked for once at the end.
 *
 * A NUL always follows the contents, so they can be passed to the system as they are. To keep it
 * there, only the functions below change `n`; test/lint/c_strings.py checks that.
 *
 * Ownership: the buf owns its memory until buf_done or buf_steal.
 * Limits:    the maximum is given at init and is never exceeded.
 */
#pragma once

#include <stdarg.h>

#include "mesh/base/base.h"
#include "mesh/base/str.h"

struct buf {
    char *p; /* NULL until something is added */
    size_t n;
    size_t cap;
    size_t max;
    bool failed;    /* something did not fit; contents are cut */
    bool is_secret; /* part of a struct secret */
};

void buf_init(struct buf *b, size_t max_bytes);
void buf_done(struct buf *b);  /* frees; the buf may be used again as after init */
void buf_clear(struct buf *b); /* empties, keeps the memory, forgets the failure */
void buf_truncate(struct buf *b, size_t n); /* keeps the first n bytes, which it must have */
void buf_rewind(struct buf *b, size_t n);   /* the same, and forgets the failure */
void buf_remove(struct buf *b, size_t from, size_t n); /* takes out n bytes, which it must have */
void buf_shrink(struct buf *b);                        /* gives back the memory that is not in use */
void buf_reserve(struct buf *b, size_t n);             /* so that n more bytes need no copy */

void buf_add(struct buf *b, struct str s);
void buf_adds(struct buf *b, const char *cstr);
void buf_addc(struct buf *b, char c);
void buf_printf(struct buf *b, const char *fmt, ...) PRINTF_LIKE(2, 3);
void buf_vprintf(struct buf *b, const char *fmt, va_list ap) PRINTF_LIKE(2, 0);

/* Append in place, where a call of buf_add for each piece is too slow. buf_spare returns where `n`
 * bytes fit without growing, or NULL. After any write there, buf_commit says how many to keep. */
static inline char *buf_spare(const struct buf *b, size_t n)
{
    return !b->failed && n < b->cap - b->n && n <= b->max - b->n ? b->p + b->n : NULL;
}

static inline void buf_commit(struct buf *b, size_t n)
{
    b->n += n;
    b->p[b->n] = '\0';
}

/* Append `s` as a JSON string with its quotes. Invalid UTF-8 becomes U+FFFD. */
void buf_json(struct buf *b, struct str s);
void buf_json_text(struct buf *b, struct str s); /* the same without the quotes */

/* Append a duration in Go's shortest form: 90e9 ns is "1m30s". */
void buf_duration(struct buf *b, int64_t ns);

struct str buf_str(const struct buf *b); /* valid until the next append */
const char *buf_cstr(const struct buf *b); /* the same as a C string, never NULL */

/* The contents with a NUL behind; the caller frees them. NULL if the buf failed. */
char *buf_steal(struct buf *b);
